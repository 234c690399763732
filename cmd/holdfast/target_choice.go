package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/transport/certs"
)

// flagSource is the origin of a flag's value. A higher source overrides a lower one.
type flagSource int

const (
	fromDefault flagSource = iota
	fromFile
	fromEnvironment
	fromCommandLine
)

// sourceOf returns where a flag's value comes from. kong's path lists the flags of both the command line and the
// configuration file, and marks the latter as resolved.
func sourceOf(parsed *kong.Context, flag *kong.Flag) flagSource {
	i := slices.IndexFunc(parsed.Path, func(p *kong.Path) bool { return p.Flag == flag })
	switch {
	case i >= 0 && !parsed.Path[i].Resolved:
		return fromCommandLine
	case slices.ContainsFunc(flag.Envs, func(name string) bool { return os.Getenv(name) != "" }):
		return fromEnvironment
	case i >= 0:
		return fromFile
	}
	return fromDefault
}

// targetFlags describes how the user has set the flags that compete with --cluster.
type targetFlags struct {
	server           *kong.Flag
	overridesServers bool // --server replaces the cluster's addresses
	overridesCerts   bool // --certs-dir replaces the cluster's certificates
}

func readTargetFlags(parsed *kong.Context, f credentialFlags) targetFlags {
	flags := map[string]*kong.Flag{}
	for _, flag := range parsed.Flags() {
		flags[flag.Name] = flag
	}

	// --server and --certs-dir override --cluster unless they come from a weaker source.
	clusterSource := fromDefault
	if f.Cluster != "" {
		clusterSource = sourceOf(parsed, flags["cluster"])
	}
	overridesCluster := func(flag *kong.Flag) bool {
		from := sourceOf(parsed, flag)
		return from != fromDefault && from >= clusterSource
	}
	return targetFlags{
		server:           flags["server"],
		overridesServers: overridesCluster(flags["server"]),
		overridesCerts:   overridesCluster(flags["certs-dir"]),
	}
}

// applyTarget chooses the cluster of a client command and sets its --server accordingly, by the rules in
// docs/reference/configuration.md.
func applyTarget(ctx context.Context, t *terminal, parsed *kong.Context, f credentialFlags) (target, error) {
	flags := readTargetFlags(parsed, f)
	chosen, err := t.chooseTarget(ctx, f.Cluster, flags)
	if err != nil {
		return target{}, usageError(err)
	}
	if flags.overridesCerts {
		chosen.identity = certs.Config{Dir: string(f.CertsDir), Role: certs.Client}
	}

	switch {
	case flags.overridesServers:
		chosen.hint = "" // the advice concerns the cluster's own addresses, which --server replaces
	case len(chosen.servers) == 0: // no cluster was found, so --server keeps its default
		chosen.hint = "No server is running at " + defaultServer + ", the default. " +
			"Specify one with --server, choose an installed cluster with --cluster, or start holdfast dev."
	default:
		chosen.setServerFlag(flags.server)
	}
	return chosen, nil
}

// chooseTarget returns the named cluster. Without a name, it chooses a cluster only if no other could be meant.
func (t *terminal) chooseTarget(ctx context.Context, name string, flags targetFlags) (target, error) {
	switch {
	case name != "":
		return t.namedTarget(name)
	case flags.overridesCerts:
		return target{}, nil // the user has supplied the certificates, so no installed cluster is involved
	case flags.overridesServers:
		return t.targetWithServer(flags.server.Target.Interface().([]string)), nil
	default:
		return t.onlyTarget(ctx)
	}
}

// targetWithServer returns the cluster that the servers belong to, provided that exactly one matches. Loopback
// addresses never match, because they may belong to "holdfast dev". Nor do addresses without TLS, for which a
// cluster's certificates would be of no use.
func (t *terminal) targetWithServer(servers []string) target {
	hosts := hostsOf(servers)
	lacksTLS := slices.ContainsFunc(servers, func(server string) bool { return strings.HasPrefix(server, "http://") })
	isLoopback := slices.Contains(hosts, "127.0.0.1") || slices.Contains(hosts, "localhost")
	if len(hosts) == 0 || lacksTLS || isLoopback {
		return target{}
	}

	// The user has not named a cluster, so one that cannot be loaded simply does not match.
	var found []target
	for _, name := range t.clusterNames() {
		if c, err := t.namedTarget(name); err == nil && c.hasHosts(hosts) {
			found = append(found, c)
		}
	}

	switch len(found) {
	case 0:
		if own, err := t.machineTarget(); err == nil && own.hasHosts(hosts) {
			return own
		}
	case 1:
		return found[0]
	}
	return target{}
}

// onlyTarget returns the user's only cluster, or else the servers of this machine. It fails if the command could also
// mean another cluster, and that error takes precedence over one from loading the target.
func (t *terminal) onlyTarget(ctx context.Context) (target, error) {
	own, ownErr := t.machineTarget()
	names := t.clusterNames()
	if len(names) > 1 {
		return target{}, fmt.Errorf("several clusters are installed (%s): "+
			"choose one with --cluster or HOLDFAST_CLUSTER", strings.Join(names, ", "))
	}
	if len(names) == 1 {
		// ownErr does not matter, because the installed cluster supplies the addresses and the certificates.
		return t.onlyInstalledTarget(ctx, names[0], own)
	}

	if t.mayMeanDevCluster(ctx, own) {
		return target{}, errors.New("a command without flags may mean this machine's servers, or another one at " +
			defaultServer + ": name one with --server or HOLDFAST_SERVER")
	}
	return own, ownErr
}

// onlyInstalledTarget is onlyTarget for a user with exactly one cluster. own describes this machine's servers, if any.
func (t *terminal) onlyInstalledTarget(ctx context.Context, name string, own target) (target, error) {
	if len(own.servers) > 0 && own.identity.Cluster != name {
		return target{}, fmt.Errorf(
			"cluster %s is installed, but this machine's servers may belong to another one: "+
				"set HOLDFAST_CLUSTER=%[1]s or HOLDFAST_SERVER=%s, or use their flags", name, own.servers[0])
	}
	installed, err := t.namedTarget(name)
	if err != nil {
		return target{}, err
	}

	// If this machine's node listens at defaultServer, that address leads to the same cluster.
	if !own.listensAtDefault && t.mayMeanDevCluster(ctx, installed) {
		return target{}, fmt.Errorf("cluster %s is installed, but another server is running at %s: "+
			"set HOLDFAST_CLUSTER=%[1]s or HOLDFAST_SERVER=%[2]s, or use their flags", name, defaultServer)
	}
	return installed, nil
}

// mayMeanDevCluster reports whether a cluster was found, but a server outside it listens at defaultServer. That may be
// "holdfast dev", and a command that is meant for it must not change a production cluster.
func (t *terminal) mayMeanDevCluster(ctx context.Context, found target) bool {
	return len(found.servers) > 0 && !found.listensAtDefault && t.acceptsConnections(ctx, defaultServer)
}

// acceptsConnections reports whether a process listens at a loopback address.
func acceptsConnections(ctx context.Context, address string) bool {
	conn, err := (&net.Dialer{Timeout: time.Second}).DialContext(ctx, "tcp", address)
	if err != nil {
		return false
	}
	conn.Close()
	return true
}
