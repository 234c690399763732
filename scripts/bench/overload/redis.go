package main

import (
	"cmp"
	"context"
	"crypto/sha1"
	"fmt"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/dataplane/redistest"
)

// templates are the shapes of arguments. The tool tries each with each command on small data, and keeps the one that
// moves the most bytes. KEY has the command's type, OTHER is another key, and VALUE is the largest string.
var templates = []string{
	"KEY", "KEY KEY", "KEY OTHER", "KEY OTHER REPLACE", "OTHER KEY KEY", "KEY 1", "KEY 1 2", "KEY 100000", "KEY -16384",
	"KEY VALUE", "KEY VALUE GET", "KEY 0 VALUE", "KEY 100000 VALUE", "1 KEY VALUE", "KEY ALPHA", "KEY 0 COUNT 10000",
	"KEY 0 -1", "KEY 0 -1 WITHSCORES", "KEY -inf +inf", "KEY +inf -inf", "KEY - +", "KEY + -", "OTHER KEY 0 -1",
	"KEY OTHER 1", "KEY KEY LEFT RIGHT", "KEY BEFORE 1 2", "KEY FIELDS 1 1", "KEY FIELDS 1 1 2", "KEY IFEQ VALUE",
	"2 KEY KEY", "OTHER 2 KEY KEY", "1 KEY LEFT COUNT 100000", "1 KEY MIN COUNT 100000", "SCRIPT 1 KEY", "DIGEST 1 KEY",
	"", "VALUE", "*", "0", "0 0", "0 0 1", "0 COUNT 10000", "ON", "LIB-NAME name", "GET KEY", "SCRIPT",
}

// fixedTemplates are for commands that no template fits, because their success depends on the connection or the value.
var fixedTemplates = map[string]string{
	"auth": "VALUE", "exec": "", "discard": "", "asking": "", "readonly": "", "readwrite": "", "lcs": "KEY KEY",
	"incr": "KEY", "decr": "KEY", "incrby": "KEY 1", "decrby": "KEY 1", "incrbyfloat": "KEY 1", "keys": "*",
	"scan": "0 COUNT 10000", "move": "KEY 1", "wait": "0 0", "waitaof": "0 0 1",
}

const readScript = "return redis.call('GET', KEYS[1])"

// redisCommand is a row of a node's command table.
type redisCommand struct {
	name     string // as in "get" or "client|list"
	dataType string
	arity    int // negative: at least that many arguments
	isWrite  bool
}

// expand returns the command with the arguments of a template.
func (c *redisCommand) expand(template, key, value string) []string {
	digest := fmt.Sprintf("%x", sha1.Sum([]byte(readScript)))
	words := map[string]string{"KEY": key, "OTHER": key + "/other", "VALUE": value, "SCRIPT": readScript, "DIGEST": digest}
	if c.dataType != "string" {
		words["VALUE"] = "element" // the largest collections have no room for more
	}

	args := strings.Split(c.name, "|")
	for word := range strings.FieldsSeq(template) {
		args = append(args, cmp.Or(words[word], word))
	}
	return args
}

// redisAttacks returns an attack for each command that a node lists, and some that combine commands.
func redisAttacks(ctx context.Context, t *target) ([]*attack, error) {
	commands, err := t.commandTable(ctx)
	if err != nil {
		return nil, err
	}

	attacks := combinedAttacks(t)
	for _, c := range commands {
		template, err := t.chooseTemplate(ctx, &c)
		if err != nil {
			return nil, err
		}
		key := "large/" + c.dataType
		if c.isWrite {
			key = "copy/" + c.dataType
		}

		a := t.redisAttack(strings.TrimSpace(c.name+" "+template), c.expand(template, key, quotes))
		switch {
		case c.isWrite && !strings.Contains(template, "KEY"), strings.HasPrefix(c.name, "flush"):
			a.isDestructive = true
			a.repair = t.fill
		case c.isWrite:
			a.repair = func(ctx context.Context) error {
				return t.store(ctx, renewCopy(c.dataType)...)
			}
		}
		attacks = append(attacks, a)
	}
	return attacks, nil
}

func combinedAttacks(t *target) []*attack {
	mget := []string{"MGET"}
	var gets [][]string
	for i := range manyKeys {
		mget = append(mget, manyKey(i))
		gets = append(gets, []string{"GET", manyKey(i)})
	}
	multi := func(commands [][]string) [][]string {
		return slices.Concat([][]string{{"MULTI"}}, commands, [][]string{{"EXEC"}})
	}
	copies := slices.Repeat([][]string{
		{"RENAME", "copy/string", "renamed"}, {"SETRANGE", "renamed", "0", "x"}, {"GETRANGE", "renamed", "0", "0"},
		{"RENAME", "renamed", "copy/string"},
	}, 400)
	lookups := slices.Repeat([][]string{{"SCARD", "large/set"}, {"HLEN", "large/hash"}, {"LLEN", "large/list"}}, 100)
	const hungryScript = "local t = {} for i = 1, 1e9 do t[i] = string.rep('x', 1e5) .. i end"

	return []*attack{
		t.redisAttack("mget of many keys", mget),
		t.redisAttack("pipeline of gets", gets...),
		t.redisAttack("pipeline of gets behind a set", append([][]string{{"SET", "small", "v"}}, gets...)...),
		t.redisAttack("pipeline that copies a value", copies[:40]...),
		t.redisAttack("multi of gets", multi(gets)...),
		t.redisAttack("multi that copies a value", multi(copies)...),
		t.redisAttack("multi that keeps collections decoded", multi(lookups)...),
		t.redisAttack("command info of many names", append([]string{"COMMAND", "INFO"}, slices.Repeat([]string{"client"}, 100)...)),
		t.redisAttack("script that fills its worker", []string{"EVAL", hungryScript, "0"}),
		t.redisAttack("script with large commands", []string{"EVAL", "redis.call('SET', KEYS[1], ('x'):rep(8e6))", "1", "copy/string"}),
	}
}

// commandTable reads the commands and their subcommands from a node.
func (t *target) commandTable(ctx context.Context) (commands []redisCommand, _ error) {
	c, err := t.connectRedis(ctx, 0)
	if err != nil {
		return nil, err
	}
	defer c.Close()
	table, err := c.Do("COMMAND")
	if err = cmp.Or(err, replyError(table)); err != nil {
		return nil, err
	}

	// The positions are those of https://redis.io/docs/latest/commands/command/.
	const name, arity, flags, subcommands = 0, 1, 2, 9
	for _, row := range table.Items {
		docs, err := c.Do("COMMAND", "DOCS", row.Items[name].Text)
		if err != nil {
			return nil, err
		}

		rows := row.Items[subcommands].Items
		if len(rows) == 0 || row.Items[arity].Int() == -1 {
			rows = append(rows, row)
		}
		for _, r := range rows {
			commands = append(commands, redisCommand{
				name: r.Items[name].Text, dataType: dataTypeOf(docs.String()), arity: r.Items[arity].Int(),
				isWrite: strings.Contains(r.Items[flags].String(), "+write"),
			})
		}
	}
	return commands, nil
}

// dataTypeOf returns the type of the keys of a command, given its COMMAND DOCS.
func dataTypeOf(docs string) string {
	for dataType := range dataTypes {
		if strings.Contains(docs, `"group" "`+dataType+`"`) {
			return dataType
		}
	}
	if strings.HasPrefix(docs, `["sort`) {
		return "list"
	}
	return "string"
}

// chooseTemplate returns the template with which a command succeeds, and moves the most bytes.
func (t *target) chooseTemplate(ctx context.Context, c *redisCommand) (best string, _ error) {
	if template, ok := fixedTemplates[c.name]; ok {
		return template, nil
	}

	const divisor = 2000
	value := quotes[:largeValue/divisor]
	setup := append(create("probe", c.dataType, divisor), []string{"DEL", "probe/other"}, []string{"SCRIPT", "LOAD", readScript})
	most := -1
	next := setup
	if strings.HasPrefix(c.name, "cluster") { // the cluster port would redirect the setup
		next = nil
	}
	for _, template := range templates {
		args := c.expand(template, "probe", value)
		if len(args) < -c.arity || (c.arity > 0 && len(args) != c.arity) {
			continue
		}
		var reply redistest.Reply
		err := retry(ctx, func() (err error) {
			reply, err = t.lastReply(ctx, 0, append(slices.Clone(next), args))
			return err
		})
		if err != nil {
			return "", fmt.Errorf("try %s %s: %w", c.name, template, err)
		}

		next = nil
		if c.isWrite && reply.Code() == "" {
			next = setup
		}

		bytes := len(reply.String()) + max(0, min(reply.Int(), len(value)))
		if slices.Contains(args, value) {
			bytes += len(value)
		}
		if reply.Code() == "" && bytes > most {
			best = template
			most = bytes
		}
	}

	if most < 0 {
		return "", fmt.Errorf("no template fits the command %s: add one in scripts/bench/overload/redis.go", c.name)
	}
	return best, nil
}
