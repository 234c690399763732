package status

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/partition/mapjson"
	"github.com/holdfast-io/holdfast/transport"
)

const (
	wrongSettingsCode = "wrong-settings"
	settingsRunbook   = "Settings do not match"
	silentRunbook     = "A server is silent over HTTP"
	movesRunbook      = "A move is stuck"
)

// checkRejections finds the processes that the coordinators reject.
func (d *diagnosis) checkRejections() {
	if d.out.Cluster.BootstrapBlocked != "" {
		return // the fault lies with the coordinators, which checkLeader reports
	}

	isForeign := map[string]bool{}
	for _, n := range d.out.Cluster.ForeignNodes {
		isForeign[n.Node] = true
		d.addRejection(n.Node, Finding{
			Severity: Warning,
			Title: fmt.Sprintf("Node %s belongs to another cluster, and is rejected.",
				cmp.Or(n.Node, "without a name")),
			Detail: fmt.Sprintf("Its data directory belongs to cluster %s. This cluster is %s.",
				n.ClusterID, d.out.Cluster.ID),
			ToDo: "Correct its `--coordinators` or its `--data-dir`, and start it again.",
		})
	}

	for _, p := range d.out.Cluster.Rejected {
		if isForeign[p.Name] || d.explained[partition.NodeID(p.Name)] {
			continue
		}

		f := Finding{
			Severity: Info,
			Title:    fmt.Sprintf("The coordinators reject %s, because its settings do not match.", p.Name),
			Detail:   fmt.Sprintf("%s That began %s.", sentence(p.Reason), d.ago(p.Since)),
			ToDo: fmt.Sprintf("Correct the flags or the data directory of %s, and start it again. "+
				"Its log also explains the rejection.", p.Name),
		}
		if slices.Contains(d.coordinatorsIn(stateUnreachable), p.Name) {
			f.Severity = Warning
		}
		d.addRejection(p.Name, f)
	}
}

// addRejection adds the finding about a rejected process. If a node of that name is absent, the rejection is the
// cause. Otherwise the cluster lacks nothing, and the process may have exited long ago.
func (d *diagnosis) addRejection(name string, f Finding) {
	f.Code = wrongSettingsCode
	f.Runbook = settingsRunbook
	f.Wait = "The process stays outside the cluster, and changes no data. " +
		"This message ends ten minutes after its last attempt to join."

	if n := d.byID[partition.NodeID(name)]; n != nil && n.State != stateLive {
		f.Nodes = []partition.NodeID{n.ID}
		f.Severity = Warning
		f.Detail = sentences(f.Detail, d.describeAbsence(n))
	}
	d.addCause(f)
}

// silenceLimit is how long a live node may fail to respond over HTTP before that is a finding. The delay is needed
// because a node that has just died also counts as live until the coordinators notice.
const silenceLimit = 5 * time.Second

// checkHTTPAddresses finds the live nodes that do not respond at their advertised addresses.
func (d *diagnosis) checkHTTPAddresses() {
	const code = "node-silent"
	// A caller that asks only once sees a single failure, so it relies on the leader's record of the condition.
	isRecorded := !d.recordedStart(&Finding{Code: code}).IsZero()
	silent := d.nodesWhere(func(n *Node) bool {
		r := d.nodes[string(n.ID)]
		isFailing := n.State == stateLive && r.err != nil && !isAtLimit(r.err)
		return isFailing && (isRecorded || r.at.Sub(r.failingSince) >= silenceLimit)
	})

	if len(silent) > 0 {
		d.add(Finding{
			Code:     code,
			Severity: Info,
			Nodes:    silent,
			Title:    nodesAre(silent) + " live, but silent over HTTP.",
			Runbook:  silentRunbook,
			Detail: d.eachNode(silent, func(n *Node) string {
				return sentence(fmt.Sprintf("%s cannot ask %v", d.self, d.nodes[string(n.ID)].err))
			}),
			ToDo: fmt.Sprintf("Check the `--advertise-http-addr` of %s, and the firewall.", list(silent)),
			Risk: "Clients may not reach that address either. The stats of the cluster leave the node out.",
		})
	}
}

// checkSettings finds the settings that are allowed, but seldom intended.
func (d *diagnosis) checkSettings() {
	d.checkSpareReplicas()
	d.checkPendingMinInSync()
	d.checkMoveLimits()
	d.checkInsecureServers()
}

// checkSpareReplicas finds the settings under which the failure of a single node stops writes.
func (d *diagnosis) checkSpareReplicas() {
	m := d.local.Map
	switch s := m.Settings; {
	case s.ReplicationFactor == 1:
		d.add(Finding{
			Code:     "single-replica",
			Severity: Info,
			Title:    "Each key has only one copy.",
			Runbook:  singleFailureRunbook,
			Detail:   "The replication factor is 1.",
			ToDo: "Nothing, if the data may be lost. " +
				"Otherwise run three nodes, then `holdfast settings set replication-factor 3` and " +
				"`holdfast settings set min-in-sync 2`.",
			Risk: "While a node is down, its partitions serve nothing. If its disk is lost, so are its keys.",
		})
	case m.ClusterID != "" && s.MinInSync == s.ReplicationFactor:
		d.add(Finding{
			Code:     "no-spare-replica",
			Severity: Info,
			Title:    "Writes stop when a node fails.",
			Runbook:  singleFailureRunbook,
			Detail: fmt.Sprintf("Each partition has %s, and a write needs %d in sync.",
				plural(s.ReplicationFactor, "replica", "replicas"), s.MinInSync),
			ToDo: "Nothing, if that is intended. " +
				"Otherwise start enough nodes, and raise the replication factor above min-in-sync: " +
				"`holdfast settings set replication-factor N`.",
		})
	}
}

// checkPendingMinInSync counts the partitions whose min-in-sync does not match the cluster's setting yet.
func (d *diagnosis) checkPendingMinInSync() {
	m := d.local.Map
	noAdoptedVersion := func(*partition.Node) uint64 { return 0 } // the count does not depend on these versions
	if n := mapjson.SettingsOf(m, noAdoptedVersion).OtherMinInSync; n > 0 {
		d.add(Finding{
			Code:     "min-in-sync-pending",
			Severity: Info,
			Runbook:  movesRunbook,
			Title: fmt.Sprintf("Min-in-sync %d does not hold yet for %s.",
				m.Settings.MinInSync, plural(n, "partition", "partitions")),
			ToDo: "Nothing, unless this persists. `holdfast settings` and `holdfast moves` show the progress.",
			Wait: "A partition gets a higher min-in-sync when its replicas are copied, " +
				"and enough of them are in sync.",
		})
	}
}

// checkMoveLimits finds the limits that allow no move at all.
func (d *diagnosis) checkMoveLimits() {
	m := d.local.Map
	if r := m.Rebalance; m.Placed() && (r.MaxConcurrentMoves == 0 || r.MaxConcurrentMovesPerNode == 0) {
		usual := partition.DefaultRebalance
		d.add(Finding{
			Code:     "moves-paused",
			Severity: Info,
			Title:    "No move can begin, because a limit of moves is 0.",
			Runbook:  movesRunbook,
			ToDo: fmt.Sprintf("To allow moves again: "+
				"`holdfast moves throttle %s --max-concurrent-moves %d --max-concurrent-moves-per-node %d`.",
				sizeArgument(r.Throttle), usual.MaxConcurrentMoves, usual.MaxConcurrentMovesPerNode),
		})
	}
}

func (d *diagnosis) checkInsecureServers() {
	if servers := d.insecureServers(); len(servers) > 0 {
		d.add(Finding{
			Code:     "insecure",
			Severity: Info,
			Title:    "Servers run without TLS and authorization.",
			Detail: fmt.Sprintf("%s %s started with `--insecure`.",
				list(servers), english.PluralWord(len(servers), "was", "were")),
			ToDo: "Create certificates with `holdfast cert`, and start all servers with `--certs-dir`.",
			Risk: "Every machine that reaches their ports can read and change all data.",
		})
	}
}

// insecureServers returns the servers without TLS that other machines can reach. Only --insecure allows that. If
// this server uses TLS, so do all others, because they could not connect to each other otherwise.
func (d *diagnosis) insecureServers() (names []string) {
	security := d.out.Cluster.Security
	isPublic := func(addr string) bool { return addr != "" && !transport.IsLoopback(addr) }
	add := func(name string, addrs ...string) {
		isExposed := security != mapjson.SecurityTLS && slices.ContainsFunc(addrs, isPublic)
		if isExposed || (security == mapjson.SecurityNone && name == d.self) {
			names = append(names, name)
		}
	}

	for _, c := range d.out.Cluster.Coordinators {
		add(cmp.Or(c.ID, c.PeerAddr), c.HTTPAddr, c.PeerAddr)
	}
	for i := range d.out.Nodes {
		n := &d.out.Nodes[i]
		add(string(n.ID), n.HTTPAddr, n.PeerAddr, n.Services["redis-cluster"])
	}
	return names
}

// settingValues lists servers by the name and then by the value of a setting.
type settingValues map[string]map[string][]string

func (v settingValues) add(server, name, value string) {
	if v[name] == nil {
		v[name] = map[string][]string{}
	}
	v[name][value] = append(v[name][value], server)
}

// describe returns a sentence with the values of a setting.
func (v settingValues) describe(name string) string {
	var parts []string
	for _, value := range slices.Sorted(maps.Keys(v[name])) {
		parts = append(parts, value+" at "+list(v[name][value]))
	}
	return fmt.Sprintf("%s is %s.", name, strings.Join(parts[:min(len(parts), maxListed)], "; "))
}

// checkEqualSettings finds the settings that differ between servers although they should not.
func (d *diagnosis) checkEqualSettings() {
	values := settingValues{}
	for i := range d.out.Nodes {
		id := string(d.out.Nodes[i].ID)
		if r := d.nodes[id].value; r != nil {
			for flag, value := range r.Settings {
				values.add(id, "`--"+flag+"`", value)
			}
		}
	}
	for _, r := range reportsOf(d.coordinators) {
		values.add(r.ID, "`--replace-after`", time.Duration(r.ReplaceAfter).String())
	}

	isUniform := func(name string) bool { return len(values[name]) == 1 }
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(values)), isUniform)
	if len(names) > 0 {
		d.add(Finding{
			Code:     "settings-differ",
			Severity: Info,
			Runbook:  "Settings differ between servers",
			Title:    fmt.Sprintf("The servers differ in %s.", list(names)),
			Detail:   each(names, values.describe),
			ToDo:     "Give all servers the same value, and restart the changed ones in turn.",
			Risk:     "The cluster's behaviour depends on which server gets a request, or leads.",
		})
	}
}
