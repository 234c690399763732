package loops

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/liveness"
	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/core/state"
	"github.com/holdfast-io/holdfast/coordinator/ops/status"
	"github.com/holdfast-io/holdfast/partition"
)

// survey collects the conditions that the leader sees at one moment. A condition is an ongoing state, such as a full
// disk, and its subject is usually the node or coordinator that it affects.
type survey struct {
	m               *partition.Map
	health          map[partition.NodeID]liveness.Health
	conditions      map[conditionKey]*state.Condition
	notReporting    map[string]bool // silent subjects, whose conditions are assumed to persist
	leaderlessTimes []time.Duration // how long each live node knew of no leader
}

// maxSurveyedPartitions limits the partitions of a condition. A heartbeat may name millions.
const maxSurveyedPartitions = 256

func newSurvey(m *partition.Map, health map[partition.NodeID]liveness.Health) *survey {
	return &survey{
		m:            m,
		health:       health,
		conditions:   map[conditionKey]*state.Condition{},
		notReporting: map[string]bool{},
	}
}

// add adds a condition. If the subject already has a condition of that kind, only the partitions are added.
func (s *survey) add(kind state.ConditionKind, subject, text string, partitions ...partition.ID) {
	key := conditionKey{kind, subject}
	c := s.conditions[key]
	if c == nil {
		c = &state.Condition{Kind: kind, Subject: subject, Text: text}
		if n, known := s.m.Node(partition.NodeID(subject)); known {
			c.IncarnationNumber = n.IncarnationNumber
		}
		s.conditions[key] = c
	}

	for _, id := range partitions {
		_, placed := s.m.Partition(id)
		if placed && len(c.Partitions) < maxSurveyedPartitions && !slices.Contains(c.Partitions, id) {
			c.Partitions = append(c.Partitions, id)
		}
	}
}

// addNode adds the conditions that follow from a node's health and its last heartbeat.
func (s *survey) addNode(n *partition.Node, report liveness.Report) {
	id := string(n.ID)
	h := s.health[n.ID]
	if c := h.Suspicion(n); c != nil {
		if report.Leaving && c.Kind == state.NodeDown {
			c.Text = "Stopped"
		}
		s.add(c.Kind, id, c.Text)
	}
	if h.State != liveness.Live {
		s.notReporting[id] = true
		return
	}

	s.leaderlessTimes = append(s.leaderlessTimes, report.Leaderless)
	if h.DiskFull {
		s.add(state.DiskFull, id, "The disk is full: the node takes no writes")
	}
	if len(h.ReportedSlowBy) > 0 {
		s.add(state.NodeSlow, id, "Delays writes: its disk, its process or its network is slow")
	}

	surveyed := min(len(report.CorruptReplicas), maxSurveyedPartitions)
	for _, r := range report.CorruptReplicas[:surveyed] {
		s.addNotice(id, liveness.Notice{Kind: state.ReplicaCorrupt, Partition: r.Partition})
	}
	for _, notice := range report.Notices {
		s.addNotice(id, notice)
	}
}

// addNotice adds the condition for a notice, which is a problem that only the reporting server can see. The texts are
// composed here, so that a node cannot choose them.
func (s *survey) addNotice(node string, n liveness.Notice) {
	switch n.Kind {
	case state.ReplicaCorrupt:
		const text = "Corrupt data found: the replica is copied again as soon as an intact one is live"
		s.add(n.Kind, node, text, n.Partition)
	case state.LearnerPaused:
		// Only a partition's primary may report its learners.
		c, placed := s.m.Partition(n.Partition)
		isFromPrimary := placed && string(c.Primary) == node
		if isFromPrimary && c.IsLearner(n.Learner) {
			const text = "Learner paused: writes arrive faster than it stores them. Its primary retries later"
			s.add(n.Kind, string(n.Learner), text, n.Partition)
		}
	case state.TTLsPaused:
		const text = "Values may expire late: TTLs paused during an outage, " +
			"because no majority of the servers confirmed the time before or after it"
		s.add(n.Kind, node, text, n.Partition)
	case state.CertificateExpiring:
		s.add(n.Kind, node, "A certificate expires on "+time.Unix(n.Value, 0).UTC().Format("2006-01-02 at 15:04 UTC"))
	case state.KeyHot:
		text := fmt.Sprintf("A key of %v is hot: it gets %d requests per second at this node", n.Partition, n.Value)
		s.add(n.Kind, node, text, n.Partition)
	case state.TooManyConnections:
		const format = "Rejects connections of clients: its limit is %d"
		s.add(n.Kind, node, fmt.Sprintf(format, n.Value))
	default:
		// Nodes may not report any other kind.
	}
}

// addCoordinator adds what a coordinator reports.
func (s *survey) addCoordinator(r protocol.CoordinatorReport) {
	for name, reason := range r.Rejections {
		s.add(state.ProcessRejected, name, "Rejected: "+reason)
	}
	if r.CertificateExpires != 0 {
		s.addNotice(r.Coordinator, liveness.Notice{Kind: state.CertificateExpiring, Value: r.CertificateExpires})
	}
	if r.ConnectionLimit != 0 {
		s.addNotice(r.Coordinator, liveness.Notice{Kind: state.TooManyConnections, Value: r.ConnectionLimit})
	}
}

// addStuckMoves adds one condition for each node that is the target of stuck moves.
func (s *survey) addStuckMoves(reasons map[partition.ID]string) {
	for _, id := range slices.Sorted(maps.Keys(reasons)) {
		if move, moving := s.m.Move(id); moving {
			target := cmp.Or(move.To, move.Primary, move.From)
			s.add(state.MoveStuck, string(target), fmt.Sprintf("The move of %v is stuck: %s", id, reasons[id]), id)
		}
	}
}

var findingKinds = map[status.Severity]state.ConditionKind{
	status.Info:     state.FindingInfo,
	status.Warning:  state.FindingWarning,
	status.Critical: state.FindingCritical,
}

// addFindings adds a condition for each finding, that is, each item that "holdfast status" lists. A finding whose
// severity has dropped continues its recorded condition.
func (s *survey) addFindings(findings []status.Finding, recorded []state.Condition) {
	for _, f := range findings {
		kind := findingKinds[f.Severity]
		for _, c := range recorded {
			if c.Kind.IsFinding() && c.Subject == f.Code {
				kind = max(kind, c.Kind) // the kinds of findings are ordered by severity
			}
		}
		s.add(kind, f.Code, strings.TrimSuffix(f.Title, "."))
	}
}

// markNodesSilent treats all nodes of the map as not reporting, so that their conditions neither begin nor end.
func (s *survey) markNodesSilent() {
	for i := range s.m.Nodes {
		s.notReporting[string(s.m.Nodes[i].ID)] = true
	}
	maps.DeleteFunc(s.conditions, func(key conditionKey, _ *state.Condition) bool { return s.isUnobservable(key) })
}

// isUnobservable reports whether the survey cannot tell if a condition holds, because its subject is not reporting.
// Rejections are always observable, since the coordinators report them.
func (s *survey) isUnobservable(key conditionKey) bool {
	return s.notReporting[key.subject] && key.kind != state.ProcessRejected
}

// leaderlessTime returns how long the nodes knew of no leader. It uses the median, because a single node may
// have been cut off, or may be lying.
func (s *survey) leaderlessTime() time.Duration {
	if len(s.leaderlessTimes) == 0 {
		return 0
	}
	slices.Sort(s.leaderlessTimes)
	return s.leaderlessTimes[len(s.leaderlessTimes)/2]
}
