package main

import (
	"errors"
	"io"
	"strings"
	"testing"
)

func TestEverydayVerdict(t *testing.T) {
	t.Parallel()
	took := func(milliseconds ...float64) series { return series{milliseconds: milliseconds} }
	broken := series{milliseconds: []float64{10, 10, 0}, err: io.EOF}

	for _, c := range []struct {
		name               string
		reference, current series
		want               error
	}{
		{"faster", took(100), took(10), nil},
		{"almost twice as slow", took(10), took(19.9), nil},
		{"twice as slow", took(10), took(20), errSlower},
		{"a difference within the noise", took(0.3), took(1.5), nil},
		{"an outlier of this build", took(10, 10, 10), took(10, 500, 10), nil},
		{"an outlier of the reference", took(10, 500, 10), took(30, 30, 30), errSlower},
		{"an error of this build", took(10), broken, io.EOF},
		{"an error of the reference", broken, took(500), nil},
		{"errors of both", broken, broken, io.EOF},
	} {
		result := comparison{reference: c.reference, current: c.current}
		if got := result.verdict(); !errors.Is(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
		if row := result.row(c.name); strings.Contains(row, "FAILED") != (c.want != nil) {
			t.Errorf("the row %q does not show the verdict %v", row, c.want)
		}
	}
}

func TestOrderMayCostOnlyItsPrice(t *testing.T) {
	t.Parallel()
	for milliseconds, want := range map[float64]error{28: nil, 29: errSlower} {
		result := comparison{series{milliseconds: []float64{10}}, series{milliseconds: []float64{milliseconds}}, true}
		if got := result.verdict(); !errors.Is(got, want) {
			t.Errorf("%v ms instead of 10: got %v, want %v", milliseconds, got, want)
		}
	}
}

func TestCloseVerdictTakesMoreSamples(t *testing.T) {
	t.Parallel()
	for ratio, want := range map[float64]int{1: minSamples, 1.9: closeSamples, 2.1: closeSamples, 10: minSamples} {
		var result comparison
		for result.needsSample(samplingTime) {
			result.reference.milliseconds = append(result.reference.milliseconds, 10)
			result.current.milliseconds = append(result.current.milliseconds, 10*ratio)
		}
		if got := len(result.current.milliseconds); got != want {
			t.Errorf("ratio %v: got %d samples, want %d", ratio, got, want)
		}
	}
}
