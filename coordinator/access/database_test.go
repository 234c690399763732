package access

import (
	"strings"
	"testing"
)

func TestGrantsStayInTheirDatabase(t *testing.T) {
	t.Parallel()
	// DB stands for the reserved prefix, and * ends a prefix. N:PREFIX* is a prefix within a database.
	const all = "app/a .hidden DB/1/a DB/1/app/a DB/10/a DB/0/a DB/a * .* .hi* app/* DB/* DB/1* DB/1/* DB/1/app/* 0:* 0:.* 0:app/* 1:* 1:app/*"
	for grant, want := range map[string]string{
		"":          all,
		"app/":      "app/a app/* 0:app/*",
		".":         ".hidden .hi* 0:.*",
		".h":        ".hidden .hi*",
		"DB/":       "",
		"DB/1":      "",
		"DB/0/":     "app/a .hidden .hi* app/* 0:* 0:.* 0:app/*",
		"DB/1/":     "DB/1/a DB/1/app/a DB/1/* DB/1/app/* 1:* 1:app/*",
		"DB/1/app/": "DB/1/app/a DB/1/app/* 1:app/*",
	} {
		expand := strings.NewReplacer("DB", ".holdfast/db").Replace
		c := Caller{role: &Role{Grants: []Grant{{Prefix: expand(grant), Verbs: Read}}}}

		var allowed []string
		for target := range strings.FieldsSeq(all) {
			err := c.CheckKey(Read, expand(target))
			prefix, isPrefix := strings.CutSuffix(expand(target), "*")
			if rest, ok := strings.CutPrefix(prefix, "0:"); ok {
				err = c.CheckDatabase(Read, 0, rest)
			} else if rest, ok := strings.CutPrefix(prefix, "1:"); ok {
				err = c.CheckDatabase(Read, 1, rest)
			} else if isPrefix {
				err = c.CheckPrefix(Read, prefix)
			}
			if err == nil {
				allowed = append(allowed, target)
			}
		}

		if got := strings.Join(allowed, " "); got != want {
			t.Errorf("a grant for %q: got %q, want %q", grant, got, want)
		}
	}
}
