package status

import (
	"fmt"
	"maps"
	"slices"
)

const issuerRunbook = "The keys of an issuer are out of date"

// RefreshFailure explains why the leader could not refresh the keys of an issuer.
type RefreshFailure struct {
	Issuer string `json:"issuer"`
	Error  string `json:"error"`
}

func (d *diagnosis) checkKeyRefreshes() {
	failures := d.report.RefreshFailures
	if len(failures) == 0 {
		return
	}

	describe := func(f RefreshFailure) string { return fmt.Sprintf("Issuer %s: %s.", f.Issuer, f.Error) }
	d.add(Finding{
		Code:     "issuer-refresh-failed",
		Severity: Warning,
		Runbook:  issuerRunbook,
		Title:    fmt.Sprintf("The keys of issuer %s cannot be refreshed.", failures[0].Issuer),
		Detail:   each(failures, describe),
		ToDo:     "Check that the coordinators can reach the URL that `holdfast issuer list` shows.",
		Wait:     "The leader keeps retrying, and the old keys remain valid meanwhile.",
		Risk:     "Tokens signed with a new key are rejected, and a withdrawn key is still accepted.",
	})
}

// unknownKeys counts, by issuer, the tokens that the nodes recently rejected because of an unknown key.
func (f *facts) unknownKeys() map[string]int64 {
	counts := map[string]int64{}
	for _, r := range f.nodes {
		if r.value == nil {
			continue
		}
		for issuer, tokens := range r.value.UnknownKeys {
			counts[issuer] += tokens
		}
	}
	return counts
}

// checkUnknownKeys adds only a note, because anyone can send such a token.
func (d *diagnosis) checkUnknownKeys() {
	counts := d.unknownKeys()
	if len(counts) == 0 {
		return
	}

	describe := func(issuer string) string {
		return fmt.Sprintf("Rejected requests for issuer %.255q: %d.", issuer, counts[issuer])
	}
	d.add(Finding{
		Code:     "issuer-key-unknown",
		Severity: Info,
		Runbook:  issuerRunbook,
		Title:    "Clients send tokens that are signed with an unknown key.",
		Detail:   each(slices.Sorted(maps.Keys(counts)), describe),
		ToDo:     "Compare the provider's keys with those in `holdfast issuer list`.",
		Wait:     "Keys from a URL are refreshed automatically, but keys from a file are not.",
		Risk:     "If the tokens are genuine, their users cannot sign in.",
	})
}
