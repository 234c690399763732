package main

import "testing"

func TestWrap(t *testing.T) {
	t.Parallel()
	got := wrap("one two three http://a-long-address four\n", "│ ", "│  ", 9)
	if want := "│ one two\n│  three\n│  http://a-long-address\n│  four"; got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}

func TestCopyExcerpt(t *testing.T) {
	t.Parallel()
	const begun = `level=INFO msg="node started" node=n11
level=INFO msg="copying replica" partition=partition-7 source=n10
level=INFO msg="copying replica" source=n1 partitions=2 list="partition-1 partition-2" records=2
`
	if got := copyExcerpt(begun); got != "" {
		t.Errorf("got %q before any copy has ended", got)
	}

	got := copyExcerpt(begun + `level=INFO msg="replica copied and in sync" partition=partition-1 source=n1 took=1s` + "\n")
	want := "copying replica source=n1 partitions=2\nreplica copied and in sync partition=partition-1 source=n1 took=1s"
	if got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
}
