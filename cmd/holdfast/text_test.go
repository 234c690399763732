package main

import (
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

func TestExplainRoute(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		node, role, route string
		wrote             bool
		want              string
	}{
		{"n4", "none", "n4 > n2 (primary) > n1, n3", true,
			"received by n4, which has no replica of partition-12; forwarded to n2, the primary; stored on n2, n1 and n3; 1.2 ms"},
		{"n2", "primary", "n2 (primary) > n1", true, "received by n2, the primary of partition-12; stored on n2 and n1; 1.2 ms"},
		{"n2", "primary", "n2 (primary)", true, "received by n2, the primary of partition-12; stored on n2; 1.2 ms"},
		{"n1", "replica", "n1 > n2 (primary)", false, "received by n1, a secondary of partition-12; forwarded to n2, the primary; read on n2; 1.2 ms"},
		{"n1", "replica", "n1 (replica)", false, "received by n1, a secondary of partition-12; read on n1; 1.2 ms"},
	} {
		got := explainRoute(client.ResponseInfo{Node: c.node, Role: c.role, Route: c.route, Partition: "partition-12",
			Duration: 1200 * time.Microsecond, Attempts: 1}, c.wrote)
		if got != c.want {
			t.Errorf("%s:\ngot  %s\nwant %s", c.route, got, c.want)
		}
	}
}

func TestListsOfNodesAreInNaturalOrder(t *testing.T) {
	t.Parallel()
	server := newFakeNode(t, map[string]string{
		"GET /v1/nodes":      `{"nodes": [{"id": "n10"}, {"id": "n2"}]}`,
		"GET /v1/partitions": `{"partitions": [{"id": 0, "replicas": ["n10", "n2"]}]}`,
		"GET /v1/cluster":    `{"coordinators": [{"id": "n10"}, {"id": "n2"}]}`,
	}, http.StatusOK)
	for _, command := range []string{"nodes", "partitions", "coordinators"} {
		_, out, errOut := execute(t, "", command, "--server", server)
		if before, _, found := strings.Cut(out, "n10"); !found || !strings.Contains(before, "n2") {
			t.Errorf("%s: got %s%s, want n2 before n10", command, out, errOut)
		}
	}
}

func TestOnlyUnsafeTextIsQuoted(t *testing.T) {
	t.Parallel()
	for _, test := range []struct{ text, line, document string }{
		{"é \U0001f469\u200d\U0001f4bb", "é \U0001f469\u200d\U0001f4bb", "é \U0001f469\u200d\U0001f4bb"},
		{"a\r\n\tb\n", `"a\r\n\tb\n"`, "a\r\n\tb\n"},
		{"a\rb", `"a\rb"`, `"a\rb"` + "\n"},
		{"\x9b2J", `"\x9b2J"`, `"\x9b2J"` + "\n"},
		{"\xc2\n\x9b", `"\xc2\n\x9b"`, `"\xc2\n\x9b"` + "\n"},
		{"a\u202eb", `"a\u202eb"`, `"a\u202eb"` + "\n"},
	} {
		if got := safeText(test.text); got != test.line {
			t.Errorf("safeText(%q): got %q, want %q", test.text, got, test.line)
		}
		if got := safeDocument(test.text); got != test.document {
			t.Errorf("safeDocument(%q): got %q, want %q", test.text, got, test.document)
		}
	}
}

func TestJSONCannotControlTheTerminal(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	if err := printJSON(&out, []string{"é\x1b\x7f\u009b2J\u202e\\\u0085"}); err != nil {
		t.Fatal(err)
	}
	if want := "[\n  " + `"é\u001b\u007f\u009b2J\u202e\\\u0085"` + "\n]\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}

	// txn passes on the JSON of the node.
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{"POST /v1/txn": "{\"results\":[\"\u009b\"]}"}, http.StatusOK)
		if _, out, errOut := execute(t, "{}", "txn", "--server", server); out != `{"results":["\u009b"]}` {
			t.Errorf("txn: got %q and %q, want an escaped character", out, errOut)
		}
	})
}

func TestZonesAndMachinesAreQuoted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const nodes = `{"nodes":[{"id":"n1","zone":"a\u001b[2J","machine":"m\r"}]}`
		server := newFakeNode(t, map[string]string{"GET /v1/nodes": nodes, "GET /v1/status": nodes, "GET /v1/partitions": `{}`}, http.StatusOK)
		for _, command := range []string{"nodes", "status"} {
			_, out, errOut := execute(t, "", command, "--server", server)
			if !strings.Contains(out, `"a\x1b[2J"`) || strings.ContainsAny(out, "\x1b\r") {
				t.Errorf("%s: got %q and %q, want a quoted zone and no control character", command, out, errOut)
			}
		}
	})
}

func TestDroppedGrantCanBePasted(t *testing.T) {
	t.Parallel()
	old := access.Role{Name: "web", Grants: []access.Grant{{Prefix: "users/$sub/", Verbs: access.Read}}}
	got := strings.Join(droppedFromRole(old, access.Role{Name: "web"}), " ")
	if want := `--grant 'read:users/$sub/'`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
}
