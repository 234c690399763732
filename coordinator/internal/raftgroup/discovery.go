package raftgroup

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/core/protocol"
	"github.com/holdfast-io/holdfast/coordinator/internal/fsm"
	"github.com/holdfast-io/holdfast/coordinator/internal/lifecycle"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport"
)

// errGroupIncomplete means that the coordinators have not bootstrapped their group yet.
var errGroupIncomplete = errors.New("the coordinators have not bootstrapped their group yet")

const (
	// discoveryInterval is the time between two rounds of discovery requests.
	discoveryInterval = 100 * time.Millisecond
	// firstWaitWarning is when a waiting coordinator first logs a warning. A normal first start is faster.
	firstWaitWarning = 2 * time.Second
	// waitWarningInterval is the time between further warnings.
	waitWarningInterval = 5 * time.Second
)

// noTimeout makes discover wait until its context is done.
const noTimeout time.Duration = 0

// Discovery finds out, without Raft, which group and which cluster this coordinator belongs to. It
// asks the other members, and watches who connects. Its exported methods are safe for concurrent use.
type Discovery struct {
	config   *Config
	log      *slog.Logger
	scope    *lifecycle.Scope
	fsm      *fsm.FSM
	dir      *directory
	peers    *peers
	httpAddr string // httpAddr is set by Member.Connect, before the first handshake

	members     func() Group          // see Member.Members
	updatePeers func()                // see Member.updatePeers
	incarnation partition.Incarnation // distinguishes this process from one that runs on a copy of its directory

	// A generation counts the changes of the group. These fields store the last one that another coordinator, or a
	// node, named in a handshake, if it was newer than ours. Otherwise they are 0. See Member.checkGeneration.
	generationFromPeer, generationFromNode atomic.Uint64

	requests   *discoveryRequests
	callers    callers
	rejections rejections
	blockers   atomic.Pointer[[]protocol.ForeignNode] // why no cluster was created at the last attempt
	waiting    atomic.Pointer[groupDecision]          // why discover waits; nil before its first round and in a group
}

// waitReason explains what a coordinator without a group is waiting for.
func (d *Discovery) waitReason(id string) error {
	switch waiting := d.waiting.Load(); {
	case waiting == nil:
		return errGroupIncomplete
	case waiting.isEmptied: // this case comes first, because awaitsOperator is set too
		return errEmptied(id, d.config.AdvertisePeerAddr)
	case waiting.awaitsOperator:
		return fmt.Errorf("coordinator %s is not a member of the group: to add it, run %s",
			id, AddCoordinatorCommand(id, d.config.AdvertisePeerAddr))
	case waiting.awaitsPermit:
		return d.dir.errNoPermit()
	case len(waiting.missing) == 0:
		return fmt.Errorf("%w: waiting for nodes of an existing cluster to connect", errGroupIncomplete)
	default:
		return fmt.Errorf("%w: the first start needs all of them; waiting for %v", errGroupIncomplete, waiting.missing)
	}
}

// discover asks the other members until this one can bootstrap or join the group, and writes the group
// to member.json.
//
// It returns errGroupIncomplete if that is not possible before ctx is done. Unless timeout is noTimeout,
// it also returns that after the timeout, or as soon as all missing members are unreachable. It returns a member's
// rejection if this binary is too old for the cluster.
func (d *Discovery) discover(ctx context.Context, timeout time.Duration) error {
	if timeout != noTimeout {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, timeout)
		defer cancel()
	}

	own := d.dir.record()
	nextWarning := time.Now().Add(firstWaitWarning)
	for {
		decision, err := d.askAndDecide(own.identity())
		if err != nil {
			return err
		}
		if decision.hasGroup() {
			return d.saveGroup(decision)
		}

		d.waiting.Store(&decision)
		givesUpEarly := timeout != noTimeout && d.allUnreachable(decision)
		if givesUpEarly || ctx.Err() != nil {
			return fmt.Errorf("%w: waiting for %v", errGroupIncomplete, decision.missing)
		}
		if time.Now().After(nextWarning) {
			nextWarning = time.Now().Add(waitWarningInterval)
			d.log.Warn("waiting to bootstrap or join the group of coordinators", "reason", d.waitReason(own.ID).Error())
		}

		select {
		case <-ctx.Done(): // one last round runs before the check above gives up
		case <-d.requests.wake:
		case <-time.After(discoveryInterval):
		}
	}
}

// saveGroup writes the group of a decision to member.json, and only then ends the wait that waitReason reports.
func (d *Discovery) saveGroup(decision groupDecision) error {
	defer d.waiting.Store(nil)
	return d.dir.update(func(m *memberRecord) {
		m.InitialMembers = decision.initialMembers
		m.Members = decision.members
		m.InitialCluster = d.config.InitialCluster
	})
}

// askAndDecide runs one round of discovery.
func (d *Discovery) askAndDecide(self protocol.CoordinatorIdentity) (groupDecision, error) {
	d.updatePeers()
	if _, err := d.peersRejecting(transport.RejectBinaryTooOld); err != nil {
		return groupDecision{}, err // waiting cannot help, because the cluster version never decreases
	}

	// The replies of earlier rounds do not count, because a member may have restarted with another directory.
	replies := d.askPeers()
	d.requests.addMissing(replies)
	groupExists := anyInGroup(replies)
	if groupExists {
		if err := d.dir.removePermit(); err != nil {
			return groupDecision{}, err
		}
	}

	decision, err := decideGroup(self, d.config.InitialCluster, d.candidates(), replies)
	if err != nil {
		return groupDecision{}, err
	}
	if groupExists {
		return decision, nil
	}

	// A group that has fallen silent still exists, so this coordinator must not bootstrap another one.
	if last := d.waiting.Load(); last != nil && last.awaitsOperator {
		decision = *last
	}
	if decision.hasGroup() {
		decision = d.checkNewGroup(decision, replies)
	}
	return decision, nil
}

// checkNewGroup returns the decision to bootstrap a new group if nothing forbids it, and otherwise a decision to wait.
// The operator's permit comes last, so a coordinator asks for it only if it has found no sign of an existing cluster.
func (d *Discovery) checkNewGroup(
	bootstrap groupDecision, replies map[string]protocol.DiscoveryResponse,
) groupDecision {
	switch {
	case !d.decideCreation(replies):
		return groupDecision{} // wait, and decide again in the next round
	case d.dir.lacksPermit():
		return groupDecision{awaitsPermit: true}
	}
	return bootstrap
}

// candidates returns the peer addresses that a coordinator without a group should ask. Besides --initial-cluster,
// which may be outdated, they include every coordinator of an existing cluster that has called.
func (d *Discovery) candidates() map[string]string {
	return d.requests.withCallers(d.config.InitialCluster)
}

// anyInGroup reports whether any of the replies comes from a member of a group.
func anyInGroup(replies map[string]protocol.DiscoveryResponse) bool {
	for _, reply := range replies {
		if len(reply.InitialMembers) > 0 {
			return true
		}
	}
	return false
}

// allUnreachable reports whether an attempt to connect to each missing member has failed.
func (d *Discovery) allUnreachable(waiting groupDecision) bool {
	for _, id := range waiting.missing {
		p := d.peers.all()[id]
		if p == nil {
			return false // the coordinator has only just called, so there is no link yet
		}

		select {
		case <-p.dialFailed:
		default:
			return false
		}
	}
	return true
}

// askPeers asks all connected members who they are, and returns their replies. A member whose call fails, or whose
// reply is malformed, counts as silent.
func (d *Discovery) askPeers() map[string]protocol.DiscoveryResponse {
	replies := make(map[string]protocol.DiscoveryResponse)
	own := d.dir.record()
	request := protocol.Encode(protocol.DiscoveryRequest{
		Self:         own.identity(),
		ForeignNodes: d.ForeignCallers(),
		HasGroup:     own.hasGroup(),
	})

	var wg sync.WaitGroup
	var mu sync.Mutex
	for id, p := range d.peers.all() {
		if !p.link.Connected() {
			continue
		}

		wg.Add(1)
		p.link.Call(request, time.Second, func(raw []byte, err error) {
			defer wg.Done()
			if err != nil {
				return
			}
			m, err := protocol.Decode(raw)
			if err != nil {
				return
			}
			if reply, ok := m.(protocol.DiscoveryResponse); ok {
				mu.Lock()
				defer mu.Unlock()
				replies[id] = reply
			}
		})
	}

	wg.Wait()
	return replies
}
