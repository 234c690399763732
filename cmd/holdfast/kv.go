package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// dataFlags are the flags of the commands that read or write keys.
type dataFlags struct {
	serverFlags
	Verbose bool `short:"v" help:"Print which nodes handled the request, and how long it took."`
}

func (f dataFlags) explainOptions() []client.Option {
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

// dataResult is the JSON output of "get", "put", "touch" and "delete". Found, Created and Existed are pointers, so that
// the command that sets one prints it even if it is false, while the other commands omit it.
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
	Partition   *partition.ID   `json:"partition,omitempty"`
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
	result := dataResult{
		Key:      mapjson.KeyOf([]byte(key)),
		Node:     r.Node,
		Role:     r.Role,
		Route:    r.Route,
		Attempts: r.Attempts,
		Millis:   float64(r.Duration.Microseconds()) / 1000,
	}

	// The response names the partition in a header, as in "partition-5", which a proxy may have removed.
	if id, err := partition.ParseID(r.Partition); err == nil {
		result.Partition = &id
	}
	return result
}

type getCommand struct {
	dataFlags
	Key   string `arg:"" help:"The key."`
	Stale bool   `env:"-" help:"Read from any replica, even if its value may be stale."`
}

// Run prints the value byte for byte, unless it could control the terminal.
func (c *getCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	options := c.explainOptions()
	if c.Stale {
		options = append(options, client.Stale())
	}
	v, err := kv.Get(ctx, c.Key, options...)
	if e, ok := errors.AsType[*client.Error](err); ok && errors.Is(e, client.ErrNotFound) {
		return c.reportAbsent(t, e)
	}
	if err != nil {
		return dataError(err)
	}

	if c.Verbose {
		fmt.Fprintln(t.err, explainRead(v.Info))
	}
	switch {
	case c.JSON:
		err = printJSON(t.out, newGetResult(c.Key, v))
	case isTerminal(t.out):
		_, err = fmt.Fprint(t.out, safeDocument(string(v.Data)))
	default:
		_, err = t.out.Write(v.Data)
	}
	if err != nil {
		return getOutputError(err)
	}
	return nil
}

// reportAbsent returns the error for a key without a value. --verbose and --json still report which node answered.
func (c *getCommand) reportAbsent(t *terminal, notFound *client.Error) error {
	if c.Verbose {
		fmt.Fprintln(t.err, explainRead(notFound.Info))
	}
	if !c.JSON {
		return dataError(notFound)
	}

	out := newDataResult(c.Key, notFound.Info)
	out.Found = new(false)
	if err := printJSON(t.out, out); err != nil {
		return getOutputError(err)
	}
	return silentExit(exitFailure)
}

// getOutputError reports that "get" could not print its result. It avoids the default exit code, which would claim
// that the key does not exist.
func getOutputError(err error) error { return exitErrorf(exitNotApplied, "print the value: %w", err) }

func newGetResult(key string, v *client.Value) dataResult {
	out := newDataResult(key, v.Info)
	out.Found = new(true)
	out.ETag = v.ETag
	out.ContentType = v.ContentType
	out.Encoding = v.ContentEncoding
	out.ExpiresIn = mapjson.Seconds(v.ExpiresIn)
	out.valueJSON = newValueJSON(v.Data)
	return out
}

// writeFlags are the flags of the commands "put", "touch" and "delete".
type writeFlags struct {
	IfMatch        []string `env:"-" placeholder:"ETAG" help:"Apply only if the value has one of these ETags. * matches every value."`
	IfAbsent       bool     `env:"-" help:"Apply only if the key does not exist."`
	IdempotencyKey *string  `env:"-" placeholder:"NAME" computed:"a random name" help:"Name that makes retries safe: repeating the write with the same name within 10 minutes applies it only once."`
}

// writeOptions converts the flags to the client's options. It returns a usage error for contradictory conditions.
func (f writeFlags) writeOptions() (options []client.Option, err error) {
	if f.IdempotencyKey != nil {
		options = append(options, client.IdempotencyKey(*f.IdempotencyKey))
	}

	switch {
	case f.IfAbsent && len(f.IfMatch) > 0:
		return nil, usageErrorf("--if-absent and --if-match are mutually exclusive; give one of them")
	case f.IfAbsent:
		options = append(options, client.IfAbsent())
	case len(f.IfMatch) > 0:
		options = append(options, client.IfMatch(quoteETags(f.IfMatch)...))
	}
	return options, nil
}

// quoteETags restores the quotes that are part of an ETag, if the shell has removed them.
func quoteETags(tags []string) []string {
	quoted := slices.Clone(tags)
	for i, tag := range tags {
		if tag != "*" && !strings.HasPrefix(tag, `"`) {
			quoted[i] = `"` + tag + `"`
		}
	}
	return quoted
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
func (c *putCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	options, err := c.writeOptions()
	if err != nil {
		return err
	}
	options = slices.Concat(options, c.valueOptions(), c.explainOptions())
	value, err := c.readValue(ctx, t)
	if err != nil {
		return err
	}

	written, err := kv.Put(ctx, c.Key, value, options...)
	if err != nil {
		return dataError(err)
	}
	out := newDataResult(c.Key, written.Info)
	out.Created = &written.Created
	out.ETag = written.ETag
	return c.printWrite(t, out, explainWrite(written.Info))
}

// valueOptions returns the options for the value's expiry and format.
func (c *putCommand) valueOptions() (options []client.Option) {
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
	return options
}

// readValue returns the value from the argument or from standard input.
func (c *putCommand) readValue(ctx context.Context, t *terminal) ([]byte, error) {
	// Reading standard input must be explicit. Otherwise, in a shell loop over a file, an empty variable would turn
	// the rest of the file into the value.
	if c.Value == nil {
		return nil, usageErrorf(`the value is missing; use "" for an empty value, or - to read standard input`)
	}
	if *c.Value == "-" {
		return t.readValue(ctx)
	}
	return []byte(*c.Value), nil
}

type touchCommand struct {
	dataFlags
	writeFlags
	Key string     `arg:"" help:"The key."`
	TTL timeToLive `arg:"" name:"ttl" placeholder:"DURATION" help:"Time after which the value expires, such as 30s, or none to remove the TTL."`
}

// Run changes when the value expires.
func (c *touchCommand) Run(ctx context.Context, t *terminal, kv *client.Client) error {
	options, err := c.writeOptions()
	if err != nil {
		return err
	}
	touched, err := kv.Touch(ctx, c.Key, time.Duration(c.TTL), append(options, c.explainOptions()...)...)
	if err != nil {
		return dataError(err)
	}

	out := newDataResult(c.Key, touched.Info)
	out.ETag = touched.ETag
	return c.printWrite(t, out, explainWrite(touched.Info))
}
