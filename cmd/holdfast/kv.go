package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// dataFlags are the flags of the commands that read or write keys.
type dataFlags struct {
	serverFlags
	Verbose bool `short:"v" help:"Print which nodes handled the request, and how long it took."`
}

func (f dataFlags) options() []client.Option {
	if f.Verbose {
		return []client.Option{client.Explain()}
	}
	return nil
}

// printWrite reports a successful write. It prints nothing unless --verbose or --json is set.
func (f dataFlags) printWrite(t *terminal, result dataResult, route string) error {
	if f.Verbose {
		fmt.Fprintln(t.err, route)
	}
	if f.JSON {
		return printJSON(t.out, result)
	}
	return nil
}

// dataResult is the JSON output of a data command.
type dataResult struct {
	mapjson.Key
	Found *bool `json:"found,omitempty"`
	valueJSON
	ContentType string          `json:"content_type,omitempty"`
	Encoding    string          `json:"content_encoding,omitempty"`
	ExpiresIn   mapjson.Seconds `json:"expires_in,omitempty"`
	Created     *bool           `json:"created,omitempty"`
	Existed     *bool           `json:"existed,omitempty"`
	ETag        string          `json:"etag,omitempty"`
	Partition   string          `json:"partition"`
	Node        string          `json:"node"`
	Role        string          `json:"role"`
	Route       string          `json:"route,omitempty"`
	Attempts    int             `json:"attempts"`
	Millis      float64         `json:"milliseconds"`
}

// valueJSON represents a value in JSON. Because JSON strings must be Unicode, other values are encoded in base64.
type valueJSON struct {
	Value       *string `json:"value,omitempty"`        // a value in UTF-8
	ValueBase64 []byte  `json:"value_base64,omitempty"` // any other value
}

func newValueJSON(value []byte) valueJSON {
	if text := string(value); utf8.ValidString(text) {
		return valueJSON{Value: &text}
	}
	return valueJSON{ValueBase64: value}
}

func newDataResult(key string, r client.ResponseInfo) dataResult {
	return dataResult{
		Key:       mapjson.KeyOf([]byte(key)),
		Partition: r.Partition,
		Node:      r.Node,
		Role:      r.Role,
		Route:     r.Route,
		Attempts:  r.Attempts,
		Millis:    float64(r.Duration.Microseconds()) / 1000,
	}
}

type getCommand struct {
	dataFlags
	Key   string `arg:"" help:"The key."`
	Stale bool   `help:"Read from any replica, even if its value may be stale."`
}

// Run prints the value, byte for byte.
func (c *getCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	options := c.options()
	if c.Stale {
		options = append(options, client.Stale())
	}
	v, err := server.Get(ctx, c.Key, options...)
	absent := errors.Is(err, client.ErrNotFound)
	if err != nil && !absent {
		return dataError(err)
	}

	// Even for an absent key, --verbose and --json report which node answered.
	if notFound, ok := errors.AsType[*client.Error](err); ok {
		v = &client.Value{Info: notFound.Info}
	}
	if v != nil && c.Verbose {
		fmt.Fprintln(t.err, explainRoute(v.Info, false))
	}
	if absent && !c.JSON {
		return dataError(err)
	}

	if c.JSON {
		err = printJSON(t.out, newGetResult(c.Key, v, absent))
	} else {
		_, err = t.out.Write(v.Data)
	}
	if err != nil { // the default exit code would claim that the key does not exist
		return exitErrorf(exitNotApplied, "print the value: %w", err)
	}
	if absent {
		return exitCode(exitFailure)
	}
	return nil
}

func newGetResult(key string, v *client.Value, absent bool) dataResult {
	out := newDataResult(key, v.Info)
	found := !absent
	out.Found = &found
	out.ETag = v.ETag
	out.ContentType = v.ContentType
	out.Encoding = v.ContentEncoding
	out.ExpiresIn = mapjson.Seconds(v.ExpiresIn)
	if found {
		out.valueJSON = newValueJSON(v.Data)
	}
	return out
}

// writeFlags are the flags of put, touch and delete.
type writeFlags struct {
	IfMatch        []string `env:"-" placeholder:"ETAG" help:"Apply only if the value has one of these ETags. * matches every value."`
	IfAbsent       bool     `env:"-" help:"Apply only if the key does not exist."`
	IdempotencyKey *string  `env:"-" placeholder:"NAME" computed:"a random name" help:"Name that makes retries safe: repeating the write with the same name within 10 minutes applies it only once."`
}

func (f writeFlags) options() (options []client.Option, err error) {
	if f.IdempotencyKey != nil {
		options = append(options, client.IdempotencyKey(*f.IdempotencyKey))
	}

	switch {
	case f.IfAbsent && len(f.IfMatch) > 0:
		return nil, usageErrorf("--if-absent and --if-match are mutually exclusive; give one of them")
	case f.IfAbsent:
		options = append(options, client.IfAbsent())
	case len(f.IfMatch) > 0:
		tags := make([]string, len(f.IfMatch))
		for i, tag := range f.IfMatch {
			tags[i] = tag
			if tag != "*" && !strings.HasPrefix(tag, `"`) {
				tags[i] = `"` + tag + `"` // the shell has removed the quotes
			}
		}
		options = append(options, client.IfMatch(tags...))
	}
	return options, nil
}

type putCommand struct {
	dataFlags
	writeFlags
	TTL             *time.Duration `name:"ttl" env:"-" placeholder:"DURATION" computed:"none" limit:"1ms to 10 years" help:"Time after which the value expires."`
	KeepTTL         bool           `name:"keep-ttl" env:"-" help:"Keep the key's current expiry time. Cannot be combined with --ttl."`
	ContentType     string         `env:"-" empty:"" placeholder:"TYPE" computed:"none" limit:"255 bytes" help:"Media type to store with the value, such as text/plain."`
	ContentEncoding string         `env:"-" empty:"" placeholder:"ENCODING" computed:"none" limit:"255 bytes" help:"Encoding to store with the value, such as gzip."`
	Key             string         `arg:"" help:"The key."`
	Value           *string        `arg:"" optional:"" help:"The value, or - to read it from standard input."`
}

// Run sets the key.
func (c *putCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	options, err := c.writeFlags.options()
	if err != nil {
		return err
	}

	if c.TTL != nil { // pass even 0 on, so that the server rejects it instead of storing the value forever
		options = append(options, client.TTL(*c.TTL))
	}
	if c.KeepTTL {
		options = append(options, client.KeepTTL())
	}
	if c.ContentType != "" {
		options = append(options, client.ContentType(c.ContentType))
	}
	if c.ContentEncoding != "" {
		options = append(options, client.ContentEncoding(c.ContentEncoding))
	}

	// Reading standard input must be explicit. Otherwise, in a shell loop over a file, an empty variable would turn
	// the rest of the file into the value.
	if c.Value == nil {
		return usageErrorf(`the value is missing; use "" for an empty value, or - to read standard input`)
	}
	value := []byte(*c.Value)
	if *c.Value == "-" {
		if value, err = t.readValue(ctx); err != nil {
			return err
		}
	}

	written, err := server.Put(ctx, c.Key, value, append(options, c.dataFlags.options()...)...)
	if err != nil {
		return dataError(err)
	}
	out := newDataResult(c.Key, written.Info)
	out.Created = &written.Created
	out.ETag = written.ETag
	return c.printWrite(t, out, explainRoute(written.Info, true))
}

type touchCommand struct {
	dataFlags
	writeFlags
	Key string     `arg:"" help:"The key."`
	TTL timeToLive `arg:"" name:"ttl" placeholder:"DURATION" help:"Time after which the value expires, such as 30s, or none to remove the TTL."`
}

// Run changes when the value expires.
func (c *touchCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	options, err := c.writeFlags.options()
	if err != nil {
		return err
	}
	touched, err := server.Touch(ctx, c.Key, time.Duration(c.TTL), append(options, c.dataFlags.options()...)...)
	if err != nil {
		return dataError(err)
	}

	out := newDataResult(c.Key, touched.Info)
	out.ETag = touched.ETag
	return c.printWrite(t, out, explainRoute(touched.Info, true))
}

// maxTransactionBytes limits how much input is read. It exceeds what a node accepts, so that the node rejects an
// oversized transaction and states its own limit.
const maxTransactionBytes = 24<<20 + 1

type txnCommand struct {
	dataFlags
	IdempotencyKey *string `env:"-" placeholder:"NAME" computed:"a random name" help:"Name that makes retries safe: repeating the transaction with the same name within 10 minutes applies it only once."`
	File           string  `arg:"" optional:"" help:"File with the transaction as JSON: checks, then and else. Omit it or use - to read standard input."`
}

// Help returns the details for --help.
func (*txnCommand) Help() string {
	return `A transaction can involve up to 4,096 keys in any partitions. If a check fails, the exit code is 3. Example:

  {"checks":[{"key":"ada","value":"100"}],
   "then":[{"op":"increment","key":"ada","delta":-70},
           {"op":"increment","key":"bob","delta":70}]}`
}

// Run executes a transaction and prints its result. Both use the JSON format of the HTTP API.
func (c *txnCommand) Run(ctx context.Context, t *terminal, server *client.Client) error {
	in, err := t.openInput(c.File)
	if err != nil {
		return err
	}
	defer in.Close()
	transaction, err := readInterruptibly(ctx, func() ([]byte, error) {
		return io.ReadAll(io.LimitReader(in, maxTransactionBytes))
	})
	if err != nil {
		return exitErrorf(exitNotApplied, "read the transaction: %w; nothing was changed", err)
	}

	options := c.options()
	if c.IdempotencyKey != nil {
		options = append(options, client.IdempotencyKey(*c.IdempotencyKey))
	}
	response, info, err := server.TxnJSON(ctx, transaction, options...)
	if err != nil {
		return dataError(err)
	}

	if c.Verbose {
		fmt.Fprintln(t.err, explainTransaction(info))
	}
	if _, err := t.out.Write(response); err != nil {
		return err
	}

	var result struct {
		Succeeded bool `json:"succeeded"`
	}
	if err := json.Unmarshal(response, &result); err != nil {
		return fmt.Errorf("response of the node: %w", err)
	}
	if !result.Succeeded {
		return exitCode(exitPrecondition)
	}
	return nil
}

// explainTransaction is explainRoute for a transaction.
func explainTransaction(r client.ResponseInfo) string {
	route, _ := r.ParseRoute()
	took := milliseconds(r.Duration)
	switch {
	case route.Primaries != "":
		return fmt.Sprintf("received and driven by %s; ran on %s; %s is the home; %s",
			r.Node, route.Primaries, r.Partition, took)
	case len(route.StoredBy) > 0:
		return explainRoute(r, true)
	case route.ServedBy != "":
		return fmt.Sprintf("received by %s; ran on %s (%s); %s", r.Node, route.ServedBy, r.Partition, took)
	}
	return fmt.Sprintf("received by %s; %s", r.Node, took) // the caller is not permitted to see the route
}
