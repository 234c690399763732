package main

import (
	"fmt"
	"math"
	"net/netip"
	"strconv"
	"strings"
	"time"

	"github.com/alecthomas/kong"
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

// lifetime is a duration that may be in days: 30d.
type lifetime time.Duration

// UnmarshalText implements encoding.TextUnmarshaler.
func (l *lifetime) UnmarshalText(text []byte) error {
	if days, inDays := strings.CutSuffix(string(text), "d"); inDays {
		n, err := strconv.ParseUint(days, 10, 16)
		if err != nil {
			return fmt.Errorf("%q: want a number of days such as 30d, or a duration such as 12h", text)
		}
		*l = lifetime(time.Duration(n) * 24 * time.Hour)
		return nil
	}
	d, err := time.ParseDuration(string(text))
	*l = lifetime(d)
	return err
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
