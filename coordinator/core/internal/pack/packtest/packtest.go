// Package packtest tests the types that package pack encodes. It compares their fields with the recorded
// format, and makes values in which every field is set. Only tests import it.
package packtest

import (
	"errors"
	"fmt"
	"io/fs"
	"maps"
	"os"
	"reflect"
	"slices"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/core/internal/pack"
	"github.com/holdfast-io/holdfast/partition"
)

// Format is a set of lines, one for each kind and each encoded field.
type Format map[string]bool

// AddKinds adds the kinds, and the fields of their types.
func AddKinds[T any](f Format, kinds pack.Kinds[T]) {
	for kind, v := range kinds {
		if t := reflect.TypeOf(v); t != nil {
			description := f.Add(t)
			line := fmt.Sprintf("%v kind %02d %s", reflect.TypeFor[T](), kind, description)
			f[line] = true
		}
	}
}

// Add adds the fields of all structs in a type, and returns a description of how the type is encoded.
func (f Format) Add(t reflect.Type) string {
	switch t.Kind() {
	case reflect.Pointer:
		return "*" + f.Add(t.Elem())
	case reflect.Slice:
		return "[]" + f.Add(t.Elem())
	case reflect.Array:
		return fmt.Sprintf("[%d]%s", t.Len(), f.Add(t.Elem()))
	case reflect.Map:
		return fmt.Sprintf("map[%s]%s", f.Add(t.Key()), f.Add(t.Elem()))
	case reflect.Struct:
		f.addFields(t)
		return t.String()
	default:
		if t.PkgPath() != "" {
			return fmt.Sprintf("%v(%v)", t, t.Kind())
		}
		return t.Kind().String()
	}
}

// addFields adds a line for each field of a struct, except for those of the trial cluster version.
func (f Format) addFields(t reflect.Type) {
	position := 0
	for field := range t.Fields() {
		clusterVersion := pack.ClusterVersionOf(field)
		if clusterVersion.IsTrial() {
			continue
		}
		if !isEncoded(field) {
			f[fmt.Sprintf("%v without %s", t, field.Name)] = true
			continue
		}

		line := fmt.Sprintf("%v %02d %s %s", t, position, field.Name, f.Add(field.Type))
		f[line+clusterVersionSuffix(clusterVersion)] = true
		position++
	}
}

func clusterVersionSuffix(clusterVersion partition.ClusterVersion) string {
	if clusterVersion <= partition.FirstClusterVersion {
		return ""
	}
	return fmt.Sprintf(" from cluster version %d", clusterVersion)
}

// isEncoded reports whether the latest cluster version encodes the field.
func isEncoded(f reflect.StructField) bool {
	return f.Tag.Get("codec") != "-" && !pack.ClusterVersionOf(f).IsTrial()
}

// Compare fails the test unless the format matches the file. If the file does not exist, Compare creates it.
func (f Format) Compare(t *testing.T, path string) {
	t.Helper()

	lines := slices.Sorted(maps.Keys(f))
	text, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if err := os.WriteFile(path, []byte(strings.Join(lines, "\n")+"\n"), 0o600); err != nil {
			t.Fatal(err)
		}
		t.Fatalf("%s was created: commit it", path)
	}
	if err != nil {
		t.Fatal(err)
	}

	recorded := strings.Split(strings.TrimSpace(string(text)), "\n")
	for _, line := range recorded {
		if !f[line] {
			t.Errorf("%s has %q, and the code does not: "+
				"add fields only at the end; after a mere rename, edit the line", path, line)
		}
	}
	for _, line := range lines {
		if !slices.Contains(recorded, line) {
			t.Errorf("%s lacks %q: add the line; a field needs the tag of a cluster version that is not released yet",
				path, line)
		}
	}
}

// Filled returns a value of v's type in which every encoded field is set. Numbers rise from field to
// field, strings differ, and lists have one element. The value passes the checks of package pack.
func Filled[T any](v T) T {
	filled := reflect.New(reflect.TypeOf(v)).Elem()
	new(filler).fill(filled)
	return filled.Interface().(T)
}

// filler counts the values that it has set, so that each one is different.
type filler uint64

func (n *filler) fill(v reflect.Value) {
	*n++
	switch kind := v.Kind(); {
	case v.Type() == reflect.TypeFor[partition.KeyHash](): // only zero is valid
	case kind == reflect.Bool:
		v.SetBool(true)
	case kind == reflect.Uint8: // this is usually an enumeration, for which 1 is valid
		v.SetUint(1)
	case v.CanUint():
		v.SetUint(uint64(*n))
	case v.CanFloat():
		v.SetFloat(float64(*n) + 0.5)
	case v.CanInt():
		v.SetInt(int64(*n))
	case kind == reflect.String:
		v.SetString(fmt.Sprint("a", *n))
	case kind == reflect.Map:
		v.Set(reflect.ValueOf(map[string]string{"key": fmt.Sprint("a", *n)}))
	case kind == reflect.Pointer:
		v.Set(reflect.New(v.Type().Elem()))
		n.fill(v.Elem())
	case kind == reflect.Slice:
		v.Set(reflect.MakeSlice(v.Type(), 1, 1))
		n.fill(v.Index(0))
	case kind == reflect.Array:
		n.fill(v.Index(v.Len() - 1))
	default:
		n.fillStruct(v)
	}
}

func (n *filler) fillStruct(v reflect.Value) {
	for field, value := range v.Fields() {
		if field.Name == "Role" && value.Kind() == reflect.String { // a policy rejects unknown roles
			value.SetString("viewer")
		} else if isEncoded(field) {
			n.fill(value)
		}
	}

	// A policy is valid only if its issuer has an HTTPS URL and a role without a capability.
	if p, ok := v.Addr().Interface().(*access.Policy); ok {
		p.Roles = append(p.Roles, access.Role{Name: "web"})
		p.Issuers[0].Role = "web"
		p.Issuers[0].KeysURL = "https://keys"
	}
}
