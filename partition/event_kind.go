package partition

// EventKind says what an entry of the cluster's event log is about. The coordinators store its text.
type EventKind string

// These are the kinds of events.
const (
	EventFailover    EventKind = "failover"
	EventNode        EventKind = "node"
	EventRestart     EventKind = "restart"
	EventMove        EventKind = "move"
	EventReplica     EventKind = "replica"
	EventDisk        EventKind = "disk"
	EventSetting     EventKind = "setting"
	EventRBAC        EventKind = "rbac"
	EventCoordinator EventKind = "coordinator"
	EventRecovery    EventKind = "recovery"
	EventCertificate EventKind = "certificate"
	EventLoad        EventKind = "load"
	EventFinding     EventKind = "finding"
	EventDeletion    EventKind = "deletion"
)

// EventKinds returns all kinds of events.
func EventKinds() []EventKind {
	return []EventKind{
		EventFailover, EventNode, EventRestart, EventMove, EventReplica, EventDisk, EventSetting,
		EventRBAC, EventCoordinator, EventRecovery, EventCertificate, EventLoad, EventFinding, EventDeletion,
	}
}
