package main

import (
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// byteSize is a number of bytes, which is written with one of byteUnits.
type byteSize int64

// byteUnits lists the units in ascending order. Each is 1024 times the previous one.
var byteUnits = []string{"B", "KiB", "MiB", "GiB", "TiB"}

// minBareSize is the smallest size that may be written without a unit. Below it, the unit was probably forgotten.
const minBareSize = 1 << 20

// UnmarshalText implements encoding.TextUnmarshaler. A number without a unit is in bytes.
func (s *byteSize) UnmarshalText(text []byte) error {
	digits, unit, hasUnit := cutByteUnit(string(text))
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || n < 1 || n > math.MaxInt64/unit {
		return fmt.Errorf("size %q: want a whole number above 0 with a unit, such as 64MiB", text)
	}
	if !hasUnit && n < minBareSize {
		return fmt.Errorf("size %q: add a unit: %sMiB, or %sB for bytes", text, text, text)
	}

	*s = byteSize(n * unit)
	return nil
}

// cutByteUnit splits a size into its number and the bytes per unit.
func cutByteUnit(text string) (digits string, unit int64, found bool) {
	// Try "B" last, because every other unit ends with it.
	for power, suffix := range slices.Backward(byteUnits) {
		if rest, ok := strings.CutSuffix(text, suffix); ok {
			return strings.TrimSpace(rest), 1 << (10 * power), true
		}
	}
	return text, 1, false
}

// String formats the size in the largest unit that fits, with at most one decimal.
func (s byteSize) String() string {
	n := float64(s)
	power := 0
	for n >= 1024 && power < len(byteUnits)-1 {
		n /= 1024
		power++
	}
	return strings.TrimSuffix(strconv.FormatFloat(n, 'f', 1, 64), ".0") + " " + byteUnits[power]
}

// rateLimit is a byteSize per second, or 0 for no limit.
type rateLimit byteSize

// UnmarshalText implements encoding.TextUnmarshaler.
func (r *rateLimit) UnmarshalText(text []byte) error {
	if string(text) == "0" {
		*r = 0
		return nil
	}
	if err := (*byteSize)(r).UnmarshalText(text); err != nil {
		return fmt.Errorf("%w; or 0 for no limit", err)
	}
	return nil
}

// decodeDuration decodes all flags of type time.Duration. Unlike kong's own decoder, it understands days.
func decodeDuration(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("duration")
	if err != nil {
		return err
	}
	d, err := httpguard.ParseDuration(token.String())
	if err != nil {
		return err
	}
	target.SetInt(int64(d))
	return nil
}

// timeToLive is a positive duration, or client.Forever for the text "none".
type timeToLive time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *timeToLive) UnmarshalText(text []byte) error {
	if string(text) == "none" {
		*t = timeToLive(client.Forever)
		return nil
	}

	d, err := httpguard.ParseDuration(string(text))
	if err != nil || d <= 0 {
		return fmt.Errorf("ttl %q: want a duration such as 30s or 30d, or none; days must be whole", text)
	}
	*t = timeToLive(d)
	return nil
}

// network is an IP address, or a network such as 10.0.0.0/8.
type network netip.Prefix

// UnmarshalText implements encoding.TextUnmarshaler.
func (n *network) UnmarshalText(text []byte) error {
	if ip, err := netip.ParseAddr(string(text)); err == nil {
		*n = network(netip.PrefixFrom(ip, ip.BitLen()))
		return nil
	}

	p, err := netip.ParsePrefix(string(text))
	if err != nil {
		return err
	}
	*n = network(p.Masked())
	return nil
}

// directory is the path of a directory, which may begin with "~/". The command expands that itself, because a
// shell does not do so in --data-dir=~/d, and neither do environment or configuration files.
type directory string

// filePath is the path of a file, which is expanded like that of a directory.
type filePath = directory

// Decode implements kong.MapperValue.
func (d *directory) Decode(ctx *kong.DecodeContext) error {
	token, err := ctx.Scan.PopValue("directory")
	if err != nil {
		return err
	}

	path := token.String()
	if strings.HasPrefix(path, "~/") {
		path = kong.ExpandPath(path)
	} else if strings.HasPrefix(path, "~") {
		return fmt.Errorf("%s: write the home directory in full, or ./%s for a directory with that name", path, path)
	}
	*d = directory(path)
	return nil
}

// decodePairs decodes NAME=VALUE,... for a map. kong's own decoder keeps only the last value of a name.
func decodePairs(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("list")
	if err != nil {
		return err
	}
	if target.IsNil() {
		target.Set(reflect.MakeMap(target.Type()))
	}

	pairs := target.Interface().(map[string]string)
	for _, pair := range kong.SplitEscaped(token.String(), ',') {
		name, value, ok := strings.Cut(pair, "=")
		if !ok {
			return fmt.Errorf("%q: want %s", pair, ctx.Value.Tag.PlaceHolder)
		}
		if first, isRepeated := pairs[name]; isRepeated && first != value {
			return fmt.Errorf("%s is both %s and %s; name it once", name, first, value)
		}
		pairs[name] = value
	}
	return nil
}

// decodeRawString takes a string from the command line byte for byte. kong's own decoder goes
// through JSON, which changes keys and values that are not UTF-8.
func decodeRawString(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("string")
	if err != nil {
		return err
	}

	text := token.String()
	if ctx.Value.IsSlice() {
		text = strings.TrimSpace(text) // a list may have spaces after its commas, as in "a:1, b:2"
	}
	target.SetString(text)
	return nil
}
