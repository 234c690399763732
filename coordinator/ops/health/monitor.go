package health

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
)

const (
	// monitorInterval is the time between two diagnoses on the leader. It is shorter than the time after which a poller
	// forgets its responses.
	monitorInterval = 2 * time.Second
	// lastingRounds is how many consecutive diagnoses must contain a finding before it counts as lasting. The findings
	// that a quick restart causes disappear sooner.
	lastingRounds = 3
	// startsLifetime is the longest gap between two statuses across which a finding is assumed to have continued.
	startsLifetime = time.Minute
)

// Monitor diagnoses the cluster while isLeading returns true, until ctx is done.
func (g *Gatherer) Monitor(ctx context.Context, isLeading func() bool) {
	ticker := time.NewTicker(monitorInterval)
	defer ticker.Stop()

	var rounds findingRounds
	for {
		select {
		case <-ctx.Done():
			return
		case <-ticker.C:
		}

		// A round that is skipped or fails yields no findings, which restarts the count of each one.
		var found findings
		if isLeading() {
			if local, _, err := g.gather(ctx, statusInterval, fullTimeout); err == nil {
				f := g.collectFacts(local)
				found = findingsToRecord(f)
				if g.config.OnUnknownKey != nil {
					for issuer := range f.unknownKeys() {
						g.config.OnUnknownKey(issuer)
					}
				}
			}
		}
		lasting := rounds.next(found)
		g.lasting.Store(&lasting)
	}
}

// findingsToRecord returns the findings that begin or continue a condition, which is the coordinators' record of an
// ongoing finding. A finding that a more specific one has superseded never begins a condition, but it continues an
// existing one so that no event wrongly announces its end.
func findingsToRecord(f *facts) findings {
	s := diagnose(f)
	report := f.bestReport()
	found := slices.DeleteFunc(s.Findings, report.hasEventsByServer)
	// A node whose state is merely unknown is not worth an event.
	found = slices.DeleteFunc(found, func(f status.Finding) bool { return f.Code == nodeUnknownCode })

	for _, c := range report.Conditions {
		if slices.Contains(s.superseded, c.Code) {
			found = append(found, status.Finding{Code: c.Code, Severity: status.Info})
		}
	}
	return found
}

// hasEventsByServer reports whether a finding is recorded only by per-server conditions, which make further events
// unnecessary.
func (r *CoordinatorReport) hasEventsByServer(f status.Finding) bool {
	isForFinding := func(c Condition) bool { return c.Code == f.Code }
	isForWholeFinding := func(c Condition) bool { return isForFinding(c) && c.Subject == "" }
	return slices.ContainsFunc(r.Conditions, isForFinding) && !slices.ContainsFunc(r.Conditions, isForWholeFinding)
}

// LastingFindings returns what Monitor has seen in its last rounds: the worst finding of each code that needs a
// condition. The caller must not modify the result.
func (g *Gatherer) LastingFindings() []status.Finding {
	if lasting := g.lasting.Load(); lasting != nil {
		return *lasting
	}
	return nil
}

// findingRounds counts how many consecutive diagnoses contained each code.
type findingRounds map[string]int

// next adds the findings of a diagnosis, the worst first, and returns the lasting ones.
func (r *findingRounds) next(found findings) (lasting findings) {
	counts := findingRounds{}
	for i := range found {
		code := found[i].Code
		if counts[code] > 0 {
			continue // a worse finding with this code came first
		}
		counts[code] = (*r)[code] + 1
		if counts[code] >= lastingRounds {
			lasting = append(lasting, found[i])
		}
	}

	*r = counts
	return lasting
}

// Condition is the coordinators' record of an ongoing finding.
type Condition struct {
	Code    string    `json:"code"`
	Subject string    `json:"subject,omitempty"` // a server, unless the record is for the whole finding
	Since   time.Time `json:"since"`
}

// ConditionsOf returns those conditions of the replicated state that belong to findings.
func ConditionsOf(recorded []state.Condition) (conditions []Condition) {
	for i := range recorded {
		c := Condition{Code: recorded[i].Code(), Since: time.UnixMilli(int64(recorded[i].Since)).UTC()}
		if !recorded[i].Kind.IsFinding() {
			c.Subject = recorded[i].Subject
		}
		if c.Code != "" {
			conditions = append(conditions, c)
		}
	}
	return conditions
}

// findingStarts remembers when the findings in a server's last status began, by code.
type findingStarts struct {
	at    time.Time // the time of that status
	since map[string]time.Time
}

// complete fills in the start times that no coordinator has reported because the finding is new or there is no leader.
func (last *findingStarts) complete(s *diagnosis) {
	next := findingStarts{at: s.Time, since: map[string]time.Time{}}
	for i := range s.Findings {
		f := &s.Findings[i]
		if f.Since.IsZero() && s.Time.Sub(last.at) < startsLifetime {
			f.Since = last.since[f.Code]
		}
		if f.Since.IsZero() || f.Since.After(s.Time) { // the leader's clock may be ahead
			f.Since = s.Time
		}
		next.since[f.Code] = f.Since
	}

	*last = next
}
