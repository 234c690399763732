package main

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
)

func TestPartitionsAndLocatePrintReplicas(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		server := newFakeNode(t, map[string]string{
			"GET /v1/partitions": fmt.Sprintf(partitionsJSON, "", `"n1","n2"`),
			"GET /v1/locate/a/b": `{"key":"a/b","partition":1,"epoch":3,"primary":"","replicas":["n1","n2"]}`,
		}, 200)
		if code, out, _ := execute(t, "", "partitions", "--server", server); code != 0 || !strings.Contains(out, "partition-1  3      -        n1 n2     n3        -") {
			t.Errorf("got exit code %d:\n%s", code, out)
		}
		if code, out, _ := execute(t, "", "partitions", "--partition", "1", "--json", "--server", server); code != 0 || strings.Contains(out, `"id": 0`) {
			t.Errorf("got exit code %d:\n%s", code, out)
		}
		if code, _, _ := execute(t, "", "partitions", "--partition", "2", "--server", server); code != exitFailure {
			t.Errorf("partition that does not exist: got exit code %d, want %d", code, exitFailure)
		}
		if code, out, _ := execute(t, "", "locate", "a/b", "--server", server); code != 0 || !strings.Contains(out, `"a/b" is in partition-1: primary none, in sync n1 n2, epoch 3`) {
			t.Errorf("got exit code %d: %s", code, out)
		}
	})
}
