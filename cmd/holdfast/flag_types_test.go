package main

import (
	"reflect"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/alecthomas/kong"
)

func TestByteSizeNeedsUnit(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]byteSize{"1048576": 1 << 20, "7B": 7, "64KiB": 64 << 10, "256 MiB": 256 << 20, "2GiB": 2 << 30, "1TiB": 1 << 40} {
		var s byteSize
		if err := s.UnmarshalText([]byte(text)); err != nil || s != want {
			t.Errorf("%s: got %d, %v, want %d", text, s, err, want)
		}
	}
	for _, text := range []string{"", "0", "-1", "512", "1048575", "1.5GiB", "MiB", "1 MB", "9999999999TiB"} {
		if new(byteSize).UnmarshalText([]byte(text)) == nil {
			t.Errorf("%q: got no error", text)
		}
	}
}

func TestTTLNeedsWholeDays(t *testing.T) {
	t.Parallel()
	for _, line := range []string{"put k v --ttl 1.5d", "token create --role r --ttl 1.5d"} {
		if code, _, errOut := execute(t, "", strings.Fields(line)...); code != exitUsage || !strings.Contains(errOut, "days must be whole") {
			t.Errorf("%s: got exit code %d, %s; want %d and the rule for days", line, code, errOut, exitUsage)
		}
	}
}

// valueForms are the kinds of value that many commands take. A flag or an argument is of a kind if its type, its
// placeholder or its name says so.
var valueForms = []struct {
	placeholder string
	goType      reflect.Type
	name        *regexp.Regexp
	valid       map[string]int64
	invalid     []string
}{
	{
		"DURATION", reflect.TypeFor[time.Duration](), regexp.MustCompile(`(^|-)(ttl|timeout|interval|delay|age|lifetime|every|seconds|minutes|hours|days)$`),
		map[string]int64{"1500ms": int64(1500 * time.Millisecond), "36h": int64(36 * time.Hour), "2d": int64(48 * time.Hour)}, []string{"5", "2 days"},
	},
	{
		"SIZE", reflect.TypeFor[byteSize](), regexp.MustCompile(`(^|-)(memory|bytes|reserve|retention)$|^rate$`),
		map[string]int64{"512KiB": 512 << 10, "2GiB": 2 << 30, "1048576": 1 << 20}, []string{"5", "5MB"},
	},
}

// visitValues calls visit for the flags and arguments of a command and of all its subcommands.
func visitValues(command *kong.Node, visit func(command *kong.Node, v *kong.Value)) {
	for _, flag := range command.Flags {
		visit(command, flag.Value)
	}
	for _, argument := range command.Positional {
		visit(command, argument)
	}
	for _, child := range command.Children {
		visitValues(child, visit)
	}
}

func TestAllCommandsTakeOneFormOfDurationsAndSizes(t *testing.T) {
	t.Parallel()
	for _, form := range valueForms {
		found := 0
		visitValues(allCommands(), func(command *kong.Node, v *kong.Value) {
			goType := v.Target.Type()
			isOfKind := goType == form.goType || goType == reflect.PointerTo(form.goType) ||
				v.Tag.PlaceHolder == form.placeholder || form.name.MatchString(v.Name)
			if !isOfKind || v.IsBool() {
				return
			}

			found++
			name := command.Path() + " " + v.Name
			if v.Tag.PlaceHolder != form.placeholder {
				t.Errorf("%s has the placeholder %q, want %s", name, v.Tag.PlaceHolder, form.placeholder)
			}

			for text, want := range form.valid {
				err := v.Parse(kong.Scan(text), v.Target)
				if err != nil {
					t.Errorf("%s %s: %v", name, text, err)
					continue
				}
				if got := reflect.Indirect(v.Target); !got.CanInt() || got.Int() != want {
					t.Errorf("%s %s: got %v, want the integer %d", name, text, got, want)
				}
			}
			for _, text := range form.invalid {
				if err := v.Parse(kong.Scan(text), v.Target); err == nil {
					t.Errorf("%s %s: got no error", name, text)
				}
			}
		})

		if found < 10 {
			t.Errorf("got %d values of the kind %s, want at least 10", found, form.placeholder)
		}
	}
}

func TestAllCommandsTakePrefixAsFlag(t *testing.T) {
	t.Parallel()
	var got []string
	visitValues(allCommands(), func(command *kong.Node, v *kong.Value) {
		selectsKeys := strings.Contains(v.Help, "keys with this prefix") || strings.Contains(v.Help, "keys that begin with")
		if !strings.Contains(v.Name, "prefix") && !selectsKeys {
			return
		}
		got = append(got, command.Path())

		if v.Flag == nil {
			t.Errorf("%s takes a prefix as the argument %s, want a flag", command.Path(), v.Summary())
			return
		}
		if v.Name != "prefix" {
			t.Errorf("%s takes a prefix as --%s, want --prefix", command.Path(), v.Name)
		}
		if v.Tag.PlaceHolder != "PREFIX" {
			t.Errorf("%s --%s has the placeholder %q, want PREFIX", command.Path(), v.Name, v.Tag.PlaceHolder)
		}
		if len(v.Flag.Envs) > 0 {
			t.Errorf("%s --%s reads %v, want no environment variable", command.Path(), v.Name, v.Flag.Envs)
		}
	})
	if len(got) < 5 {
		t.Errorf("got the commands %v, want at least 5", got)
	}
}
