package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io/fs"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// defaultServer is the default of --server, and the address at which "holdfast dev" listens.
const defaultServer = "127.0.0.1:7070"

// journalctlLine is the command that shows why a machine's server is not running.
const journalctlLine = "journalctl -u 'holdfast-*' -n 20"

// A target is a cluster that the user has installed from a bundle, or whose servers run on this machine. It supplies
// the defaults of --server and --certs-dir. The zero value leaves both flags alone.
type target struct {
	servers  []string     // the nodes, followed by the coordinators
	nodes    int          // how many of the servers are nodes
	hosts    []string     // all known hosts of the cluster
	identity certs.Config // identity.Dir is empty if the cluster uses no certificates
	hint     string       // advice for the user if no server accepts a connection

	listensAtDefault bool // one of the servers listens at defaultServer
}

// userConfigDir returns the directory that stores the user's clusters, or "" if it is unknown. The location is the
// same on all operating systems, so that the documentation can name it.
func userConfigDir() string {
	base := cmp.Or(os.Getenv("XDG_CONFIG_HOME"), filepath.Join(os.Getenv("HOME"), ".config"))
	if !filepath.IsAbs(base) {
		return ""
	}
	return filepath.Join(base, "holdfast")
}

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
	server    *kong.Flag
	hasServer bool // --server replaces the cluster's addresses
	hasCerts  bool // --certs-dir replaces the cluster's certificates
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
		server:    flags["server"],
		hasServer: overridesCluster(flags["server"]),
		hasCerts:  overridesCluster(flags["certs-dir"]),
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
	if flags.hasCerts {
		chosen.identity = certs.Config{Dir: string(f.CertsDir), Role: certs.Client}
	}

	switch {
	case flags.hasServer:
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
	case flags.hasCerts:
		return target{}, nil // the user has supplied the certificates, so no installed cluster is involved
	case flags.hasServer:
		return t.targetWithServer(flags.server.Target.Interface().([]string)), nil
	default:
		return t.onlyTarget(ctx)
	}
}

// setServerFlag sets --server to the target's addresses. The tag "each" marks a command that runs on every listed
// node rather than on the first server that responds, so the coordinators are left out.
func (c *target) setServerFlag(flag *kong.Flag) {
	servers := c.servers
	if flag.Tag.Has("each") && c.nodes > 0 {
		servers = servers[:c.nodes]
	}
	flag.Target.Set(reflect.ValueOf(servers))
}

// clusterNames lists the clusters that the user has created or installed with "holdfast bundle".
func (t *terminal) clusterNames() []string {
	if t.configDir == "" {
		return nil
	}
	return bundle.Names(t.configDir)
}

// namedTarget returns one of the user's clusters.
func (t *terminal) namedTarget(name string) (target, error) {
	if names := t.clusterNames(); !slices.Contains(names, name) {
		return target{}, fmt.Errorf("--cluster %s: this user has %s; holdfast bundle install %[1]s-admin.tar adds one",
			name, cmp.Or(strings.Join(names, ", "), "no clusters"))
	}
	dir := filepath.Join(t.configDir, name)
	cluster, err := bundle.Load(dir)
	if err != nil {
		return target{}, err
	}

	chosen := target{identity: certs.Config{Dir: dir, Role: certs.Client}}
	if k := cluster.Kubernetes; k != nil {
		chosen.servers = []string{defaultServer}
		chosen.listensAtDefault = true
		chosen.hint = fmt.Sprintf("Cluster %s runs in Kubernetes. "+
			"Forward its port: kubectl port-forward -n %s service/holdfast 7070", name, k.Namespace)
		return chosen, nil
	}

	chosen.servers = slices.Concat(
		bundle.Addresses(cluster.Nodes, bundle.NodePort),
		bundle.Addresses(cluster.Coordinators, bundle.CoordinatorPort),
	)
	chosen.nodes = len(cluster.Nodes)
	chosen.listensAtDefault = slices.Contains(chosen.servers, defaultServer)
	chosen.hosts = hostsOf(chosen.servers)
	chosen.hint = fmt.Sprintf("The servers of cluster %s are in %s. "+
		"Check that their bundles are installed, and that firewalls allow these ports.",
		name, filepath.Join(dir, bundle.ClusterFile))
	return chosen, nil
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

// hostsOf returns the hosts of the valid addresses.
func hostsOf(servers []string) (hosts []string) {
	for _, server := range servers {
		address, _ := client.ParseServer(server, "https") // an invalid address is reported when connecting
		if u, err := url.Parse(address); err == nil && u.Host != "" {
			hosts = append(hosts, strings.ToLower(u.Hostname()))
		}
	}
	return hosts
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

// machineTarget returns the servers that systemd runs on this machine, if there are any. If their certificates are
// private, it returns the servers along with the error, so that onlyTarget can still tell which cluster they belong to.
func (t *terminal) machineTarget() (target, error) {
	if t.machineDir == "" {
		return target{}, nil
	}

	path := filepath.Join(t.machineDir, bundle.ConfigFile)
	config, err := readMachineConfig(path)
	if errors.Is(err, fs.ErrNotExist) {
		return target{}, nil
	}
	if err != nil {
		return target{}, fmt.Errorf("find this machine's servers in %s: %w; or name one with --server", path, err)
	}
	own := targetOfConfig(config)
	if own.identity.Dir == "" {
		return own, nil // the servers run without TLS, so there are no certificates to check
	}

	switch _, err := os.Stat(filepath.Join(own.identity.Dir, certs.CAFile)); {
	case errors.Is(err, fs.ErrNotExist): // the configuration is just the example installed by the 0.2.0 package
		return target{}, nil
	case errors.Is(err, fs.ErrPermission):
		return own, fmt.Errorf("the certificates of this machine's servers are private: run the command as root, "+
			"or install the administrator's bundle with holdfast bundle install %s-admin.tar", own.identity.Cluster)
	}
	return own, nil
}

func readMachineConfig(path string) (bundle.Config, error) {
	text, err := os.ReadFile(path)
	if err != nil {
		return bundle.Config{}, err
	}
	return bundle.DecodeConfig(text)
}

// targetOfConfig returns the servers in a machine's configuration. Commands present the certificate of the first
// server, which grants them the viewer role.
func targetOfConfig(config bundle.Config) target {
	own := target{hint: "This machine's servers are not running. To see why, run: " + journalctlLine}
	if config.Node != nil {
		own.addServer(config.Node, certs.Node, bundle.NodePort)
		own.nodes = 1
		// An invalid address is for the node to report.
		host, port, _ := net.SplitHostPort(cmp.Or(config.Node.HTTPAddr, defaultServer))
		listensOnLoopback := isUnspecified(host) || host == "127.0.0.1" || host == "localhost"
		own.listensAtDefault = listensOnLoopback && port == bundle.NodePort
	}
	if config.Coordinator != nil {
		own.addServer(config.Coordinator, certs.Coordinator, bundle.CoordinatorPort)
	}

	own.hosts = hostsOf(own.servers)
	return own
}

// addServer adds a server of this machine. The first server also supplies the identity.
func (c *target) addServer(s *bundle.ServerConfig, role certs.Role, defaultPort string) {
	if len(c.servers) == 0 && s.CertsDir != "" {
		c.identity = certs.Config{Dir: s.CertsDir, Cluster: s.ClusterName, Role: role, Name: s.ID}
		if s.ClusterName == "" { // the name is configured elsewhere, so commands can use only the server's ca.crt
			c.identity = certs.Config{Dir: s.CertsDir, Role: certs.Client}
		}
	}

	address := cmp.Or(s.AdvertiseHTTPAddr, s.HTTPAddr, ":"+defaultPort)
	if host, port, err := net.SplitHostPort(address); err == nil && isUnspecified(host) {
		address = net.JoinHostPort("127.0.0.1", port)
	}
	c.servers = append(c.servers, address)
}

// hasHosts reports whether all of the hosts belong to the cluster.
func (c *target) hasHosts(hosts []string) bool {
	for _, host := range hosts {
		if !slices.Contains(c.hosts, host) {
			return false
		}
	}
	return true
}

// explain adds advice to errors that result from the choice of this target.
func (c *target) explain(err error) error {
	netErr, isNetErr := errors.AsType[*net.OpError](err)
	status := responseStatus(err)
	actsAsServer := c.identity.Cluster != "" // only a server's identity names its cluster

	hint := ""
	switch {
	case isNetErr && netErr.Op == "dial":
		hint = c.hint
	case actsAsServer && (status == http.StatusForbidden || errors.Is(err, client.ErrPermissionDenied)):
		hint = "On a server, this command requires a token with sufficient permissions in --token-file. " +
			"Alternatively, run it on the administrator's computer."
	case actsAsServer && status == http.StatusServiceUnavailable:
		hint = "To see what this machine's servers are waiting for, run: " + journalctlLine
	}

	if hint == "" {
		return err
	}
	return fmt.Errorf("%w\n%s", err, hint)
}
