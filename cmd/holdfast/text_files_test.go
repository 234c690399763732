package main

import (
	"io"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"golang.org/x/text/encoding"
	"golang.org/x/text/encoding/unicode"

	"github.com/holdfast-io/holdfast/transport/memnet"
)

// windowsEncodings are the ways in which editors and shells on Windows save text.
var windowsEncodings = map[string]encoding.Encoding{
	"UTF-8 with a mark": unicode.UTF8BOM,
	"UTF-16LE":          unicode.UTF16(unicode.LittleEndian, unicode.UseBOM),
	"UTF-16BE":          unicode.UTF16(unicode.BigEndian, unicode.UseBOM),
}

func encodeText(t *testing.T, e encoding.Encoding, text string) string {
	t.Helper()
	encoded, err := e.NewEncoder().String(strings.ReplaceAll(text, "\n", "\r\n"))
	if err != nil {
		t.Fatal(err)
	}
	return encoded
}

func TestInputFromWindowsIsSentAsPlainText(t *testing.T) {
	t.Parallel()
	for name, e := range windowsEncodings {
		synctest.Test(t, func(t *testing.T) {
			var request string
			server := memnet.NewHTTPServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
				body, _ := io.ReadAll(r.Body)
				request = r.Header.Get("Authorization") + " " + string(body)
				w.Header().Set("Holdfast-Node", "n1")
				io.WriteString(w, `{"succeeded":true,"results":[{"status":200}]}`)
			}))
			defer server.Close()
			token := tokenFileWith(t, encodeText(t, e, "hf_a_b\n"))

			for _, test := range []struct{ command, input, want string }{
				{"txn", `{"then":"é"}`, `Bearer hf_a_b {"then":"é"}`},
				{"import", `{"key":"é","value":""}` + "\n" + exportEnd + "\n", `"key_base64":"w6k="`},
			} {
				code, _, errOut := execute(t, encodeText(t, e, test.input), test.command, "--server", server.URL, "--token-file", token)
				if code != exitOK || !strings.Contains(request, test.want) {
					t.Errorf("%s in %s: got exit code %d, %q and the request %q; want %q in it", test.command, name, code, errOut, request, test.want)
				}
			}

			export := encodeText(t, e, `{"key":"a","value":""}`+"\n"+exportEnd+"\n")
			code, _, errOut := execute(t, export+export, "import", "--server", server.URL)
			if code != exitOK || !strings.Contains(errOut, "2 keys imported") {
				t.Errorf("two exports in %s: got exit code %d and %q, want both keys imported", name, code, errOut)
			}
		})
	}
}

func TestEndlessFilesAreRefused(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"get k --token-file", "node --config", "import --from redis://127.0.0.1:1 --dry-run --from-password-file"} {
		code, _, errOut := execute(t, "", append(strings.Fields(args), "/dev/zero")...)
		if code != exitUsage || !strings.Contains(errOut, "at most 1 MiB") {
			t.Errorf("%s: got exit code %d and %q, want %d and the limit", args, code, errOut, exitUsage)
		}
	}
}

func TestCAFromWindowsSigns(t *testing.T) {
	t.Parallel()
	for name, e := range windowsEncodings {
		dir := t.TempDir()

		run := func(args ...string) {
			t.Helper()
			if code, _, errOut := execute(t, "", args...); code != exitOK {
				t.Fatalf("%s: %s: got exit code %d: %s", name, args, code, errOut)
			}
		}
		run("cert", "create-ca", "--cluster-name", "shop", "--certs-dir", dir)

		for _, file := range []string{"ca.key", "ca.crt"} {
			text, err := os.ReadFile(filepath.Join(dir, file))
			if err == nil {
				err = os.WriteFile(filepath.Join(dir, file), []byte(encodeText(t, e, string(text))), 0o600)
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		run("cert", "create-client", "admin", "--certs-dir", dir, "--ca-key", filepath.Join(dir, "ca.key"))
		run("cert", "list", "--certs-dir", dir)
	}
}
