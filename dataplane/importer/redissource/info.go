package redissource

import (
	"fmt"
	"strconv"
	"strings"

	"github.com/gomodule/redigo/redis"
)

// fields are the lines "name:value" of INFO, or the pairs "name=value" within one of its values.
type fields map[string]string

func parseFields(text, fieldSeparator, nameSeparator string) fields {
	f := fields{}
	for part := range strings.SplitSeq(text, fieldSeparator) {
		if name, value, ok := strings.Cut(printable(strings.TrimSpace(part)), nameSeparator); ok {
			f[name] = value
		}
	}
	return f
}

// number returns a field as an integer, or 0 if the field is missing or is not an integer.
func (f fields) number(name string) int {
	n, _ := strconv.Atoi(f[name])
	return n
}

// withPrefix parses the fields whose names begin with prefix, and keys them by the rest of their names. With the
// prefix "db", the line "db0:keys=5" becomes {"0": {"keys": "5"}}.
func (f fields) withPrefix(prefix string) map[string]fields {
	found := map[string]fields{}
	for name, value := range f {
		if rest, ok := strings.CutPrefix(name, prefix); ok {
			found[rest] = parseFields(value, ",", "=")
		}
	}
	return found
}

// info returns a section of INFO. The result is empty if the command is unavailable.
func (c conn) info(section string) (fields, error) {
	text, err := redis.String(c.do("info", section))
	if isUnavailable(err) {
		return nil, nil
	}
	if err != nil {
		return nil, err
	}
	return parseFields(text, "\n", ":"), nil
}

// hello returns what a server says about itself. HELLO needs no permission. Before Redis 6, INFO replaces it.
func (c conn) hello() (fields, error) {
	const protocolVersion = 2
	reply, err := redis.Values(c.do("hello", protocolVersion))
	if hasCode(err, "ERR") {
		return c.helloFromInfo()
	}
	if err != nil {
		return nil, err
	}

	f := fields{}
	for i := 0; i+1 < len(reply); i += 2 {
		f[fmt.Sprintf("%s", reply[i])] = printable(fmt.Sprintf("%s", reply[i+1]))
	}
	return f, nil
}

func (c conn) helloFromInfo() (fields, error) {
	info, err := c.info("default")
	if err != nil {
		return nil, err
	}
	return fields{"version": info["redis_version"], "mode": info["redis_mode"], "role": info["role"]}, nil
}
