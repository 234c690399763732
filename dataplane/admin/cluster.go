package admin

import (
	"context"
	"net/url"

	"github.com/holdfast-io/holdfast/coordinator/ops/adminjson"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
)

// Settings returns the cluster's settings, and counts the partitions that do not comply with them yet.
func (c *Client) Settings(ctx context.Context) (*mapjson.Settings, error) {
	return queryCoordinators[mapjson.Settings](ctx, c, "/v1/settings")
}

// ChangeSettings changes the settings whose fields are not nil, such as the replication factor or the backup schedule.
// The partitions adapt in the background.
func (c *Client) ChangeSettings(ctx context.Context, change partition.SettingsChange) (*adminjson.Result, error) {
	return c.apply(ctx, "/v1/settings", change)
}

// Moves returns the moves in progress and the limits on rebalancing.
func (c *Client) Moves(ctx context.Context) (*mapjson.Moves, error) {
	return queryCoordinators[mapjson.Moves](ctx, c, "/v1/moves")
}

// Plan returns the moves that the rebalancer would start next.
func (c *Client) Plan(ctx context.Context) (*mapjson.Plan, error) {
	return queryCoordinators[mapjson.Plan](ctx, c, "/v1/plan")
}

// ChangeRebalancing pauses, resumes or throttles moves. Fields that are nil keep their current values.
func (c *Client) ChangeRebalancing(ctx context.Context, change partition.RebalanceChange) (*adminjson.Result, error) {
	return c.apply(ctx, "/v1/rebalance", change)
}

// CancelMoves cancels the moves of the given partitions, or all moves if no partition is given.
func (c *Client) CancelMoves(ctx context.Context, partitions ...partition.ID) (*adminjson.Result, error) {
	return c.apply(ctx, "/v1/moves/cancel", adminjson.CancelMoves{Partitions: partitions})
}

// HoldUpgrade pins the cluster version, so that a rollback to the old release remains possible.
func (c *Client) HoldUpgrade(ctx context.Context) (*adminjson.Result, error) {
	return c.apply(ctx, "/v1/upgrade/hold", struct{}{})
}

// FinishUpgrade releases a hold and raises the cluster version to the highest one that all servers support.
// After that, a rollback requires a backup.
func (c *Client) FinishUpgrade(ctx context.Context) (*adminjson.Result, error) {
	return c.apply(ctx, "/v1/upgrade/finish", struct{}{})
}

// AddCoordinator adds the coordinator that is running at peerAddr with an empty data directory.
func (c *Client) AddCoordinator(ctx context.Context, id, peerAddr string) (*adminjson.Result, error) {
	return c.changeCoordinator(ctx, id, "add", adminjson.CoordinatorAddress{PeerAddr: peerAddr})
}

// ReplaceCoordinator readmits a coordinator that has lost its data directory and is running with an empty one.
func (c *Client) ReplaceCoordinator(ctx context.Context, id, peerAddr string) (*adminjson.Result, error) {
	return c.changeCoordinator(ctx, id, "replace", adminjson.CoordinatorAddress{PeerAddr: peerAddr})
}

// MoveCoordinator records the new address of a coordinator that is already running there with its data directory.
func (c *Client) MoveCoordinator(ctx context.Context, id, peerAddr string) (*adminjson.Result, error) {
	return c.changeCoordinator(ctx, id, "move", adminjson.CoordinatorAddress{PeerAddr: peerAddr})
}

// RemoveCoordinator removes a coordinator from the Raft group. If the coordinator is running, it exits.
func (c *Client) RemoveCoordinator(ctx context.Context, id string) (*adminjson.Result, error) {
	return c.changeCoordinator(ctx, id, "remove", struct{}{})
}

func (c *Client) changeCoordinator(ctx context.Context, id, action string, body any) (*adminjson.Result, error) {
	return send[adminjson.Result](ctx, c, command{
		path:       "/v1/coordinators/" + url.PathEscape(id) + "/" + action,
		body:       body,
		minAttempt: c.config.Timeout / 2, // the leader waits for the other coordinators
	})
}
