package faultfiles

import (
	"fmt"
	"os"
	"strconv"
)

// PageSize returns the page size for the partition files of a test: HOLDFAST_TEST_PAGE_SIZE if that is set, and the
// system's otherwise.
func PageSize() int {
	text := os.Getenv("HOLDFAST_TEST_PAGE_SIZE")
	if text == "" {
		return os.Getpagesize()
	}
	size, err := strconv.Atoi(text)
	if err != nil {
		panic(fmt.Errorf("HOLDFAST_TEST_PAGE_SIZE: %w", err))
	}
	return size
}
