package admin

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport/wait"
)

// Commands that can lose data take two steps: a preview describes the loss, and the command then confirms that
// preview. If the cluster changes in between, the command fails with ErrRejected. A preview sent under the operation
// ID of a command that was already applied returns that command's result, with Done set.

// coordinatorStartTime is how long restarted coordinators wait for a node before they consider it down.
const coordinatorStartTime = 10 * time.Second

// PreviewLostNode reports what [Client.RemoveLostNode] may lose. It changes nothing.
func (c *Client) PreviewLostNode(ctx context.Context, node partition.NodeID) (*adminjson.Result, error) {
	request := adminjson.RemoveNode{Lost: true}
	return send[adminjson.Result](ctx, c, command{path: nodePath(node, "remove"), body: request, isPreview: true})
}

// RemoveLostNode confirms a preview: it removes the node at once and gives up its replicas. The node's process must
// be permanently stopped.
func (c *Client) RemoveLostNode(ctx context.Context, preview *adminjson.Result) (*adminjson.Result, error) {
	request := adminjson.RemoveNode{Lost: true, Confirm: true, Incarnation: preview.Incarnation}
	return c.apply(ctx, nodePath(preview.Node, "remove"), request)
}

// AcceptStart lets a node start with a data directory that the coordinators cannot verify. The store may be
// partition.NoStore unless the node has tried to start with several directories.
func (c *Client) AcceptStart(
	ctx context.Context, node partition.NodeID, store partition.StoreID,
) (*adminjson.Result, error) {
	return c.apply(ctx, nodePath(node, "accept-start"), adminjson.AcceptStart{Store: store})
}

// NewLineage invalidates all earlier ETags and cursors. Call it after restoring all data directories from copies.
func (c *Client) NewLineage(ctx context.Context) (*adminjson.Result, error) {
	return c.apply(ctx, "/v1/new-lineage", struct{}{})
}

// RecoverPartition promotes a replica that holds every acknowledged write. If node is empty, the coordinators choose.
func (c *Client) RecoverPartition(
	ctx context.Context, id partition.ID, node partition.NodeID,
) (*adminjson.PartitionRecovery, error) {
	request := adminjson.RecoverPartition{Partition: &id, Node: node}
	return send[adminjson.PartitionRecovery](ctx, c, command{path: "/v1/recover", body: request})
}

// PreviewUnsafeRecovery reports what may be lost by promoting a node's replica, or the best remaining replica if node
// is empty. It changes nothing.
func (c *Client) PreviewUnsafeRecovery(
	ctx context.Context, id partition.ID, node partition.NodeID,
) (*adminjson.PartitionRecovery, error) {
	replica := adminjson.RecoverPartition{Partition: &id, Node: node}
	return send[adminjson.PartitionRecovery](ctx, c, command{
		path:      "/v1/unsafe-recover",
		body:      adminjson.UnsafeRecoverPartition{RecoverPartition: replica},
		isPreview: true,
	})
}

// RecoverUnsafely confirms a preview: it promotes the replica even though it may lack acknowledged writes.
func (c *Client) RecoverUnsafely(
	ctx context.Context, preview *adminjson.PartitionRecovery,
) (*adminjson.PartitionRecovery, error) {
	replica := adminjson.RecoverPartition{Partition: &preview.Partition, Node: preview.Node, Epoch: preview.Epoch}
	return send[adminjson.PartitionRecovery](ctx, c, command{
		path: "/v1/unsafe-recover",
		body: adminjson.UnsafeRecoverPartition{RecoverPartition: replica, Confirm: true},
	})
}

// PreviewMapRecovery reports what [Client.RecoverMap] would do without the reports of the lost nodes. It changes
// nothing.
func (c *Client) PreviewMapRecovery(ctx context.Context, lost []partition.NodeID) (*adminjson.MapRecovery, error) {
	request := adminjson.RecoverMap{Lost: lost}
	return send[adminjson.MapRecovery](ctx, c, command{path: "/v1/recover-map", body: request, isPreview: true})
}

// RecoverMap rebuilds the partition map from the nodes' reports after the coordinators were lost. Pass the
// ReportsRevision of a preview to confirm exactly that preview, or 0 to accept the current reports.
func (c *Client) RecoverMap(
	ctx context.Context, lost []partition.NodeID, reportsRevision uint64,
) (*adminjson.MapRecovery, error) {
	request := adminjson.RecoverMap{ReportsRevision: reportsRevision, Lost: lost, Confirm: true}
	return send[adminjson.MapRecovery](ctx, c, command{path: "/v1/recover-map", body: request})
}

// WaitingPartition is a partition that cannot serve, because it lacks a live primary or because its replica is
// unverified, meaning that its log may have lost entries in a crash.
type WaitingPartition struct {
	ID partition.ID

	// AbsentPrimary is set if the primary's node is down. The last in-sync replica remains primary in that case.
	AbsentPrimary partition.NodeID
}

// WaitingPartitions returns the partitions that are candidates for a recovery. If the coordinators have just started,
// it first waits up to 10 s longer than the client's timeout for them to learn which nodes are running.
func (c *Client) WaitingPartitions(ctx context.Context) ([]WaitingPartition, error) {
	nodes, err := c.waitForNodeStates(ctx)
	if err != nil {
		return nil, err
	}
	partitions, err := queryCoordinators[mapjson.Partitions](ctx, c, "/v1/partitions")
	if err != nil {
		return nil, err
	}

	isLive := map[partition.NodeID]bool{}
	isUnverified := map[partition.ID]bool{}
	for _, node := range nodes {
		isLive[node.ID] = node.State == mapjson.NodeLive
		for _, id := range node.UnverifiedReplicas {
			isUnverified[id] = true
		}
	}

	var waiting []WaitingPartition
	for _, p := range partitions.Partitions {
		switch {
		case !isLive[p.Primary]:
			waiting = append(waiting, WaitingPartition{ID: p.ID, AbsentPrimary: p.Primary})
		case isUnverified[p.ID]:
			waiting = append(waiting, WaitingPartition{ID: p.ID})
		}
	}
	return waiting, nil
}

// waitForNodeStates returns the nodes once the coordinators have loaded their map and know which nodes are running.
func (c *Client) waitForNodeStates(ctx context.Context) ([]mapjson.Node, error) {
	isUnknown := func(n mapjson.Node) bool { return n.State == mapjson.NodeUnknown }
	deadline := time.Now().Add(coordinatorStartTime + c.config.Timeout)
	for {
		response, err := queryCoordinators[mapjson.Nodes](ctx, c, "/v1/nodes")
		if err != nil {
			return nil, err
		}
		if len(response.Nodes) > 0 && !slices.ContainsFunc(response.Nodes, isUnknown) {
			return response.Nodes, nil
		}

		if !wait.Sleep(ctx, retryInterval) || time.Now().After(deadline) {
			return nil, withClass(ErrUnavailable, errors.New(
				"the coordinators do not know yet which nodes run; see holdfast status, then retry the command"))
		}
	}
}
