package status

import (
	"context"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/partition"
)

const (
	// monitorInterval is the time between two diagnoses of the leader. A poller keeps its responses for longer.
	monitorInterval = 2 * time.Second
	// lastingRounds is how many diagnoses in a row make a finding a lasting one. A quick restart causes none.
	lastingRounds = 3
	// startsLifetime is how long a server assumes that a finding has continued between two callers.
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
		var findings []Finding
		if isLeading() {
			if local, _, err := g.gather(ctx, statusInterval, fullTimeout); err == nil {
				findings = findingsToRecord(g.collectFacts(local))
			}
		}
		g.lasting.Store(new(rounds.next(findings)))
	}
}

// findingsToRecord returns the findings that begin or continue a condition. A superseded finding only continues one:
// an event must not say that it has ended.
func findingsToRecord(f *facts) []Finding {
	s := diagnose(f)
	report := f.bestReport()
	findings := slices.DeleteFunc(s.Findings, report.hasEventsByServer)
	findings = slices.DeleteFunc(findings, func(f Finding) bool { return f.Code == nodeUnknown }) // nothing has happened yet
	for _, c := range report.Conditions {
		if slices.Contains(s.superseded, c.Code) {
			findings = append(findings, Finding{Code: c.Code, Severity: Info})
		}
	}
	return findings
}

// hasEventsByServer reports whether only conditions of single servers record a finding. It needs no other events then.
func (r *CoordinatorReport) hasEventsByServer(f Finding) bool {
	return slices.ContainsFunc(r.Conditions, func(c Condition) bool { return c.Code == f.Code }) &&
		!slices.ContainsFunc(r.Conditions, func(c Condition) bool { return c.Code == f.Code && c.Subject == "" })
}

// LastingFindings returns what Monitor has seen in its last rounds: the worst finding of each code that needs a
// condition. The caller must not modify the result.
func (g *Gatherer) LastingFindings() []Finding {
	if lasting := g.lasting.Load(); lasting != nil {
		return *lasting
	}
	return nil
}

// findingRounds counts the diagnoses in a row that had each code.
type findingRounds map[string]int

// next adds the findings of a diagnosis, the worst first, and returns the lasting ones.
func (r *findingRounds) next(findings []Finding) (lasting []Finding) {
	counts := findingRounds{}
	for i := range findings {
		code := findings[i].Code
		if counts[code] > 0 {
			continue
		}
		counts[code] = (*r)[code] + 1
		if counts[code] >= lastingRounds {
			lasting = append(lasting, findings[i])
		}
	}
	*r = counts
	return lasting
}

// Condition is the coordinators' record that a finding has begun, and not ended.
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

// recordedStart returns the start of the oldest condition of a finding, or zero.
func (d *diagnosis) recordedStart(f *Finding) (since time.Time) {
	for _, c := range d.report.Conditions {
		concerns := c.Code == f.Code && (c.Subject == "" || len(f.Nodes) == 0 || slices.Contains(f.Nodes, partition.NodeID(c.Subject)))
		if concerns && (since.IsZero() || c.Since.Before(since)) {
			since = c.Since
		}
	}
	return since
}

// findingStarts has the starts of the findings in a server's last status, by their codes.
type findingStarts struct {
	at    time.Time
	since map[string]time.Time
}

// complete sets the starts that no coordinator has reported, because the finding is new or there is no leader.
func (last *findingStarts) complete(s *Status) {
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
