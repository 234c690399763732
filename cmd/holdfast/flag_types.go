package main

import (
	"fmt"
	"math"
	"net/netip"
	"reflect"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/transport/httpguard"
)

// byteSize is a number of bytes. Its text ends with B, KiB, MiB, GiB or TiB.
type byteSize int64

// UnmarshalText implements encoding.TextUnmarshaler. A number without a unit is in bytes, and
// must be at least 1 MiB. A smaller one is probably a mistake.
func (s *byteSize) UnmarshalText(text []byte) error {
	digits := string(text)
	unit := int64(1)
	named := false
	for _, u := range []struct {
		suffix string
		bytes  int64
	}{{"KiB", 1 << 10}, {"MiB", 1 << 20}, {"GiB", 1 << 30}, {"TiB", 1 << 40}, {"B", 1}} {
		if rest, ok := strings.CutSuffix(digits, u.suffix); ok {
			digits = strings.TrimSpace(rest)
			unit = u.bytes
			named = true
			break
		}
	}
	n, err := strconv.ParseInt(digits, 10, 64)
	if err != nil || n < 1 || n > math.MaxInt64/unit {
		return fmt.Errorf("size %q: want a whole number above 0 with a unit, such as 64MiB", text)
	}
	if !named && n < 1<<20 {
		return fmt.Errorf("size %q: add a unit: %sMiB, or %sB for bytes", text, text, text)
	}
	*s = byteSize(n * unit)
	return nil
}

// String formats the size with one decimal, in the largest unit that is not above it.
func (s byteSize) String() string {
	units := []string{"B", "KiB", "MiB", "GiB", "TiB"}
	n := float64(s)
	unit := 0
	for n >= 1024 && unit < len(units)-1 {
		n = n / 1024
		unit++
	}
	return strings.TrimSuffix(strconv.FormatFloat(n, 'f', 1, 64), ".0") + " " + units[unit]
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

// decodeDuration decodes all flags of type time.Duration. kong's own decoder has no days.
func decodeDuration(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("duration")
	if err != nil {
		return err
	}
	d, err := httpguard.ParseDuration(token.String())
	target.SetInt(int64(d))
	return err
}

// timeToLive is a duration above 0. The text "none" gives 0.
type timeToLive time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (t *timeToLive) UnmarshalText(text []byte) error {
	if string(text) == "none" {
		*t = 0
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
	*n = network(p.Masked())
	return err
}

// directory is the path of a directory. It expands "~/", because a shell does not expand it in
// --data-dir=~/d, and environment variables and files do not either.
type directory string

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
