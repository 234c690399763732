package main

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
)

const (
	// maxValue is the size of the largest value. A transaction has the same limit for its keys and values together,
	// so the values here are a little smaller.
	maxValue   = 8 * mib
	largeValue = maxValue - 4<<10
	// manyKeys is the number of keys in the largest batch, and mediumValue the size of their values.
	manyKeys    = 1000
	mediumValue = 4000
	// wideKeys is the number of large values that are spread over the partitions.
	wideKeys = 16
	// documents is the number of values of 4 MiB, next to which a burst writes small keys.
	documents = 150
)

// dataTypes has, for each group of COMMAND DOCS, how to create a key, and how many elements come close to 1 MiB.
var dataTypes = map[string]struct {
	command  string
	elements int
	element  func(name string) []string
}{
	"hash":       {"HSET", 85_000, func(name string) []string { return []string{name, "1"} }},
	"list":       {"RPUSH", 130_000, func(name string) []string { return []string{name} }},
	"set":        {"SADD", 130_000, func(name string) []string { return []string{name} }},
	"sorted-set": {"ZADD", 80_000, func(name string) []string { return []string{"1", name} }},
}

// quotes is a value that is twice as long in JSON.
var quotes = strings.Repeat(`"`, largeValue)

// create returns the commands that give a key its largest value, divided by divisor.
func create(key, dataType string, divisor int) [][]string {
	kind, isCollection := dataTypes[dataType]
	if !isCollection {
		return [][]string{{"SET", key, quotes[:largeValue/divisor]}}
	}

	const elementsPerCommand = 10_000
	commands := [][]string{{"DEL", key}}
	for i := range kind.elements / divisor {
		if i%elementsPerCommand == 0 {
			commands = append(commands, []string{kind.command, key})
		}
		last := &commands[len(commands)-1]
		*last = append(*last, kind.element(strconv.FormatInt(int64(i), 36))...)
	}
	return commands
}

func manyKey(i int) string { return fmt.Sprint("many/", i) }

// fill writes the data of all attacks. Those that write use copies, so that the values stay large for those that read.
func (t *target) fill(ctx context.Context) error {
	var commands [][]string
	for _, dataType := range append(slices.Collect(maps.Keys(dataTypes)), "string") {
		commands = append(commands, create("large/"+dataType, dataType, 1)...)
		commands = append(commands, renewCopy(dataType)...)
	}

	many := []string{"MSET"}
	for i := range manyKeys {
		many = append(many, manyKey(i), quotes[:mediumValue])
	}
	commands = append(commands, many, []string{"SET", "medium", quotes[:60_000]})
	return errors.Join(t.store(ctx, commands...), t.fillLongKeys(ctx))
}

// renewCopy returns the commands that undo what attacks have done to the copy of a large value.
func renewCopy(dataType string) [][]string {
	key := "copy/" + dataType
	write := []string{"COPY", "large/" + dataType, key, "REPLACE"}
	if dataType == "string" { // a command may not read two of the largest values
		write = []string{"SET", key, quotes}
	}
	return [][]string{{"DEL", key + "/other"}, write}
}

// fillWideKeys writes the large values that one transaction touches.
func (t *target) fillWideKeys(ctx context.Context) error {
	var commands [][]string
	for i := range wideKeys {
		commands = append(commands, []string{"SET", fmt.Sprint("wide/", i), quotes})
	}
	return t.store(ctx, commands...)
}

// fillLongKeys writes keys that are six times as long in JSON.
func (t *target) fillLongKeys(ctx context.Context) error {
	commands := slices.Repeat([][]string{{"MSET"}}, 10)
	for i := range 4000 {
		commands[i%10] = append(commands[i%10], fmt.Sprint("long/", strings.Repeat("\x01", 1000), i), "")
	}
	return t.store(ctx, commands...)
}

// fillDocuments writes large values to one partition, in which most keys are small.
func (t *target) fillDocuments(ctx context.Context) error {
	var commands [][]string
	for batch := range 30 {
		command := []string{"MSET"}
		for i := range 4000 {
			command = append(command, fmt.Sprintf("{documents}/small/%d/%d", batch, i), "")
		}
		commands = append(commands, command)
	}
	for i := range documents {
		commands = append(commands, []string{"SET", fmt.Sprintf("{documents}/%d/body", i), quotes[:4*mib]})
	}
	return t.store(ctx, commands...)
}

// store retries each command until it succeeds.
func (t *target) store(ctx context.Context, commands ...[]string) error {
	for _, command := range commands {
		if err := retry(ctx, func() error { return t.do(ctx, 0, command) }); err != nil {
			return fmt.Errorf("write the data: %w", err)
		}
	}
	return nil
}

// writeBesideDocuments writes a small key next to each document, and then enough to make the nodes flush them.
func (t *target) writeBesideDocuments(ctx context.Context) error {
	if err := t.fillDocuments(ctx); err != nil {
		return err
	}

	small := []string{"MSET"}
	for i := range documents {
		small = append(small, fmt.Sprintf("{documents}/%d/seen", i), "no")
	}
	commands := [][]string{small}
	for i := range t.limit / 8 / mib {
		commands = append(commands, []string{"SET", fmt.Sprint("{documents}/z/", i), quotes[:mib]})
	}
	return t.store(ctx, commands...)
}
