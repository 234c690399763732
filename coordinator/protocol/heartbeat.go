package protocol

import (
	"github.com/holdfast-io/holdfast/coordinator/liveness"
)

// Heartbeat goes from a node to every coordinator, several times a second.
type Heartbeat struct{ Report Report }

// Report is what a heartbeat says about its node.
type Report = liveness.Report
