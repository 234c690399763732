package main

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
)

func TestDoubtfulGrantsNeedLiteral(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server, last := newRBACCoordinator(t, http.StatusOK, `{"version":9}`)
		for grant, advice := range map[string]string{
			"read:a/*":              "not a pattern",
			"read:*":                "not a pattern",
			"read:a/*/b/":           "not a pattern",
			"read:a/,write:b/":      "repeat --grant",
			"read:a/,b/":            "repeat --grant",
			"read:a/ write:b/":      "repeat --grant",
			"read:a/;write:b/":      "repeat --grant",
			"read: a/":              "whitespace",
			"read:a/\r":             "whitespace",
			"read:my files/":        "",
			"read:cache:read:user:": "",
		} {
			*last = ""
			line := []string{"role", "set", "r", "--grant", grant, "--server", server}
			code, _, errOut := execute(t, "", line...)
			switch {
			case advice == "" && code != exitOK:
				t.Errorf("%q: got exit code %d, want success: %s", grant, code, errOut)
			case advice != "" && (code != exitUsage || !strings.Contains(errOut, advice) || *last != ""):
				t.Errorf("%q: got exit code %d, %q and the request %q, want only %q", grant, code, errOut, *last, advice)
			}

			if code, _, errOut := execute(t, "", append(line, "--literal")...); code != exitOK {
				t.Errorf("%q with --literal: got exit code %d, want success: %s", grant, code, errOut)
			}
		}
	})
}

func TestUsersOfIssuersShareOnlyDeclaredPrefixes(t *testing.T) {
	t.Parallel()
	const policy = `{"version":9, "issuers":[{"name":"login","role":"web"}], "roles":[
		{"name":"web","capability":"none","grants":[{"prefix":"users/$sub/","verbs":["read"]},{"prefix":"news/","verbs":["read"]}]},
		{"name":"private","capability":"none","grants":[{"prefix":"staff/$sub/","verbs":["read"]}]},
		{"name":"slipped","capability":"none","grants":[{"prefix":"users/","verbs":["read"]}]}]}`
	const setIssuer = "issuer set --audience hf --keys https://login "

	synctest.Test(t, func(t *testing.T) {
		server, last := newRBACCoordinator(t, http.StatusOK, policy)
		for _, test := range []struct {
			line string
			code int
			says string
		}{
			// These grants are what a shell makes of "users/$sub", "users/$sub/" and "$sub".
			{"role set web --grant read:users/", exitPrecondition, "single quotes"},
			{"role set web --grant read:users//", exitPrecondition, "single quotes"},
			{"role set web --grant read:", exitPrecondition, "single quotes"},
			{"role set web --grant read:users/ --grant read:a/ --shared a/", exitPrecondition, `"users/"`},
			{"role set web --grant read,write:news/", exitPrecondition, `"news/"`},
			{"role set web --database 1 --grant read:news/", exitPrecondition, "news/"},
			{setIssuer + "other --role slipped", exitPrecondition, `"users/"`},
			{setIssuer + "login --role slipped", exitPrecondition, `"users/"`},
			{setIssuer + "other --role web", exitPrecondition, `"news/"`},

			{"role set web --grant read:users/$sub/", exitOK, ""},
			{"role set backend --grant read:users/", exitOK, ""},
			{"role set web --grant read:users/ --shared users/", exitOK, ""},
			{"role set web --grant read: --shared=", exitOK, ""},
			{"role set web --grant read:\xff --shared \xff", exitOK, ""},
			{"role set web --database 1 --grant read:a/ --shared a/", exitOK, ""},
			{setIssuer + "other --role private", exitOK, ""},
			{setIssuer + "other --role slipped --shared users/", exitOK, ""},

			// A command that shares nothing new keeps working.
			{"role set web --grant read:news/", exitOK, "can still read"},
			{setIssuer + "login --role web", exitOK, "can still read"},

			{"role set web --grant read:users/$sub/ --shared users/", exitUsage, "exact prefix"},
			{setIssuer + "other --role private --shared staff/$sub/", exitUsage, "exact prefix"},
		} {
			*last = ""
			code, _, errOut := execute(t, "", strings.Split(test.line+" --server "+server, " ")...)
			if code != test.code || !strings.Contains(errOut, test.says) {
				t.Errorf("%s: got exit code %d and %q, want %d and %q", test.line, code, errOut, test.code, test.says)
			}
			if isSent := strings.HasPrefix(*last, "POST"); isSent != (test.code == exitOK) {
				t.Errorf("%s: the last request is %q, want a change only on success", test.line, *last)
			}
		}
	})
}
