package cluster

import (
	"fmt"
	"os"
	"os/exec"
	"slices"
	"strings"
	"testing"
)

// Without the reservation, two sets of 1,000 random ports would share about 45.
func TestProcessesGetDifferentPorts(t *testing.T) {
	t.Parallel()
	own, err := FreeAddresses(1000)
	if err != nil {
		t.Fatal(err)
	}

	const isChild = "HOLDFAST_TEST_PRINT_ADDRESSES"
	if os.Getenv(isChild) != "" {
		fmt.Println(strings.Join(own, " "))
		return
	}

	child := exec.CommandContext(t.Context(), os.Args[0], "-test.run", "^"+t.Name()+"$")
	child.Env = append(os.Environ(), isChild+"=1")
	out, err := child.Output()
	other := strings.Fields(string(out))
	if err != nil || len(other) < len(own) {
		t.Fatalf("got %v and %q, want %d addresses", err, out, len(own))
	}

	for _, address := range other {
		if slices.Contains(own, address) {
			t.Fatalf("both processes got %s", address)
		}
	}
}
