package speed

import (
	"strings"
	"testing"
)

func TestStageSharesAreForOneGoroutine(t *testing.T) {
	t.Parallel()
	parse := func(stacks ...string) profile {
		const separator = "-----------+-------------------------------------------------------\n"
		p, err := parseTraces("Type: cpu\n" + separator + strings.Join(stacks, "\n"+separator) + "\n" + separator)
		if err != nil {
			t.Fatal(err)
		}
		return p
	}

	p := &StageProfile{
		nodes: 3, partitions: 4,
		cpu: parse(
			"     400ms   executor.(*Executor).Run",
			"      30ms   os.(*File).Sync\n   storage.(*walWriter).run",
			"      20ms   storage.(*walWriter).run",
			"     120ms   transport.(*conn).readFrames\n   transport.(*listener).serve",
			"     430ms   http.(*conn).serve",
			"    9000ms   runtime.findRunnable\n   runtime.schedule\n   runtime.mcall",
		),
		goroutines: parse("         8   executor.(*Executor).Run", "         1   os.(*File).Sync\n   storage.(*walWriter).run"),
	}

	got := strings.Join(strings.Fields(StageTable([]*StageProfile{p})), " ")
	for _, want := range []string{
		"| executor | 4 × 10.0 % |", "| flush worker | |", "| WAL writer | 5.0 % |", "and syncs | 2.0 % |",
		"accepted connection | 2 × 6.0 % |", "dialed connection | 2 × 0.0 % |", "| 1.0 s |",
	} {
		if !strings.Contains(got, want) {
			t.Errorf("got %s, want %q in it", got, want)
		}
	}
}
