package cluster

import (
	"context"

	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/partition"
)

// Drain returns the command that drains a node.
func Drain(node string) *AdminCommand {
	return NewCommand("drain "+node, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.Drain(ctx, partition.NodeID(node))
	})
}

// Undrain returns the command that makes a node active again.
func Undrain(node string) *AdminCommand {
	return NewCommand("undrain "+node, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.Undrain(ctx, partition.NodeID(node))
	})
}

// RemoveNode returns the command that drains and removes a node.
func RemoveNode(node string) *AdminCommand {
	return NewCommand("remove "+node, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.RemoveNode(ctx, partition.NodeID(node))
	})
}

// SetWeight returns the command that sets a node's weight.
func SetWeight(node string, weight partition.Weight) *AdminCommand {
	return NewCommand("weight "+node, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.SetWeight(ctx, partition.NodeID(node), weight)
	})
}

// AcceptStart returns the command that accepts a node's data directory.
func AcceptStart(node string) *AdminCommand {
	return NewCommand("recover node "+node, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.AcceptStart(ctx, partition.NodeID(node), partition.NoStore)
	})
}

// ChangeRebalancing returns the command that pauses or limits moves.
func ChangeRebalancing(change partition.RebalanceChange) *AdminCommand {
	return NewCommand("change rebalancing", func(ctx context.Context, client *admin.Client) (any, error) {
		return client.ChangeRebalancing(ctx, change)
	})
}

// RecoverPartition returns the command that promotes an eligible replica.
func RecoverPartition(id partition.ID) *AdminCommand {
	return NewCommand("recover "+id.String(), func(ctx context.Context, client *admin.Client) (any, error) {
		return client.RecoverPartition(ctx, id, "")
	})
}

// RecoverMap returns the command that rebuilds the map without a preview.
func RecoverMap(lost ...partition.NodeID) *AdminCommand {
	return NewCommand("recover map", func(ctx context.Context, client *admin.Client) (any, error) {
		return client.RecoverMap(ctx, lost, 0)
	})
}

// FinishUpgrade returns the command that raises the cluster version.
func FinishUpgrade() *AdminCommand {
	return NewCommand("upgrade finish", func(ctx context.Context, client *admin.Client) (any, error) {
		return client.FinishUpgrade(ctx)
	})
}

// Throttle returns the command that limits each node's rebalancing traffic. 0 means no limit.
func Throttle(bytesPerSecond int64) *AdminCommand {
	return ChangeRebalancing(partition.RebalanceChange{Throttle: &bytesPerSecond})
}

// AddCoordinator returns the command that adds a coordinator at its advertised address.
func (c *Cluster) AddCoordinator(m *Member) *AdminCommand {
	return coordinatorCommand("add", m, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.AddCoordinator(ctx, m.Name, c.AdvertisedPeer(m))
	})
}

// ReplaceCoordinator returns the command that replaces a coordinator's lost data directory.
func (c *Cluster) ReplaceCoordinator(m *Member) *AdminCommand {
	return coordinatorCommand("replace", m, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.ReplaceCoordinator(ctx, m.Name, c.AdvertisedPeer(m))
	})
}

// MoveCoordinator returns the command that records a coordinator's advertised address.
func (c *Cluster) MoveCoordinator(m *Member) *AdminCommand {
	return coordinatorCommand("move", m, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.MoveCoordinator(ctx, m.Name, c.AdvertisedPeer(m))
	})
}

// RemoveCoordinator returns the command that removes a coordinator.
func (c *Cluster) RemoveCoordinator(m *Member) *AdminCommand {
	return coordinatorCommand("remove", m, func(ctx context.Context, client *admin.Client) (any, error) {
		return client.RemoveCoordinator(ctx, m.Name)
	})
}

func coordinatorCommand(verb string, m *Member, call func(context.Context, *admin.Client) (any, error)) *AdminCommand {
	command := NewCommand("coordinators "+verb+" "+m.Name, call)
	command.avoid = m
	return command
}
