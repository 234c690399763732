package main

import (
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/holdfast-io/holdfast/coordinator/mapclient"
)

func TestExitCodeOfError(t *testing.T) {
	t.Parallel()
	for _, test := range []struct {
		err  error
		want int
	}{
		{nil, exitOK},
		{errors.New("disk"), exitFailure},
		{usageError(errors.New("flag")), exitUsage},
		{silentExit(exitDegraded), exitDegraded},
		{fmt.Errorf("node n1: %w", &mapclient.RejectedError{Node: "n1", Reason: "another incarnation"}), exitIncarnationRejected},
		{fmt.Errorf("node n1: %w", &mapclient.RejectedError{Node: "n1", Removed: true}), exitNodeRemoved},
		{fmt.Errorf("node n1: %w", &mapclient.RejectedError{Node: "n1", Temporary: true}), exitFailure},
	} {
		if got := exitCodeOf(test.err); got != test.want {
			t.Errorf("%v: got exit code %d, want %d", test.err, got, test.want)
		}
	}
}

// docs/operate/operations.md and the help have the same table as the binary. The document may add links.
func TestExitCodesAreDocumented(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/operate/operations.md")
	if err != nil {
		t.Fatal(err)
	}
	plain := regexp.MustCompile(`\[([^\]]*)\]\([^)]*\)|`+"`").ReplaceAllString(string(page), "$1")
	_, help, _ := execute(t, "", "--help")

	for i, c := range exitCodes {
		if c.code != i {
			t.Errorf("row %d: got code %d, want %d", i, c.code, i)
		}
		if row := fmt.Sprintf(`\| %d \|[^|]+\| %s \|`, c.code, regexp.QuoteMeta(c.meaning)); !regexp.MustCompile(row).MatchString(plain) {
			t.Errorf("docs/operate/operations.md lacks %s", row)
		}
		if !strings.Contains(help, c.meaning) {
			t.Errorf("the help lacks exit code %d: %s", c.code, help)
		}
	}
}
