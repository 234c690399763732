package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"math"
	"net"
	"net/netip"
	"os"
	"os/signal"
	"runtime"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

// addressFlags describe how other processes reach a server. AllowedHosts prevents DNS rebinding, in which a web page
// reaches the server through a DNS name that the attacker controls.
type addressFlags struct {
	AdvertiseHTTPAddr string   `name:"advertise-http-addr" placeholder:"HOST:PORT" computed:"the address of --http-addr" help:"HTTP address that other processes use for this server. Required if --http-addr listens on all interfaces."`
	AdvertisePeerAddr string   `placeholder:"HOST:PORT" computed:"the address of --peer-addr" help:"Peer address that other processes use for this server. Required if --peer-addr listens on all interfaces."`
	Machine           string   `placeholder:"NAME" computed:"the host of the advertised peer address; none for a loopback address" limit:"at most 255 bytes" help:"Computer that this server runs on. Set it in containers and virtual machines. Replicas of a partition are kept on different machines, and holdfast status warns if one machine has too many replicas or coordinators."`
	AllowedHosts      []string `placeholder:"HOST" help:"Host names that HTTP clients may use for this server, such as the name of a load balancer. IP addresses, localhost and the advertised name are always allowed. * allows every name."`

	HTTPIdleTimeout time.Duration `name:"http-idle-timeout" placeholder:"DURATION" default:"2m" limit:"above 0" help:"Time after which this server closes an idle HTTP connection. It must be longer than the idle timeout of a load balancer."`
}

// machine returns the value of --machine or its default. There is no default for loopback addresses, because such
// servers share a machine deliberately.
func (f addressFlags) machine(peer string) string {
	peer = cmp.Or(f.AdvertisePeerAddr, peer)
	if f.Machine != "" || transport.IsLoopback(peer) {
		return f.Machine
	}
	host, _, _ := net.SplitHostPort(peer) // validateAddresses has checked the address
	return strings.ToLower(host)
}

// validateAddresses reports all errors in the flags, given the addresses that the server listens on.
func (f addressFlags) validateAddresses(httpAddr, peerAddr string) error {
	return errors.Join(
		validateAddressPair("http-addr", httpAddr, "advertise-http-addr", f.AdvertiseHTTPAddr),
		validateAddressPair("peer-addr", peerAddr, "advertise-peer-addr", f.AdvertisePeerAddr),
		checkAboveZero("http-idle-timeout", f.HTTPIdleTimeout))
}

// validateAddressPair checks a listen address together with its advertised address, which may be empty. Whichever of
// the two other processes will use must name a specific host.
func validateAddressPair(listenFlag, listen, advertiseFlag, advertise string) error {
	host, err := parseHost(listen)
	if err != nil {
		return fmt.Errorf("--%s: %w", listenFlag, err)
	}

	if advertise == "" {
		if isUnspecified(host) {
			return fmt.Errorf("--%s %s listens on all interfaces, so other processes cannot connect to that address: "+
				"set --%s to one that they can use", listenFlag, listen, advertiseFlag)
		}
		return nil
	}

	if host, err = parseHost(advertise); err != nil {
		return fmt.Errorf("--%s: %w", advertiseFlag, err)
	}
	if isUnspecified(host) {
		return fmt.Errorf("--%s %s: other processes cannot connect to that address; name a host",
			advertiseFlag, advertise)
	}
	return nil
}

// parseHost returns the host of HOST:PORT.
func parseHost(address string) (host string, err error) {
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return "", fmt.Errorf("%q: want HOST:PORT", address)
	}
	if n, err := strconv.Atoi(port); err != nil || n < 0 || n > math.MaxUint16 {
		return "", fmt.Errorf("%q: want a port from 0 to 65535", address)
	}
	return host, nil
}

// isUnspecified reports whether a host means all interfaces: "", 0.0.0.0 or ::.
func isUnspecified(host string) bool {
	ip, err := netip.ParseAddr(host)
	return host == "" || (err == nil && ip.WithZone("").Unmap().IsUnspecified())
}

// checkAboveZero returns an error if a flag's value is zero or negative. The configuration
// structs treat zero as "use the default", but an operator who sets zero means zero.
func checkAboveZero[T int | time.Duration](flag string, value T) error {
	if value <= 0 {
		return fmt.Errorf("--%s %v: want a value above 0", flag, value)
	}
	return nil
}

// originFlags let web pages access keys. They are shared by "holdfast node" and "holdfast dev".
type originFlags struct {
	AllowedOrigins []string `placeholder:"ORIGIN" limit:"no wildcards" help:"Origins whose web pages may read, write and watch keys, such as http://localhost:5173. By default, none may."`
}

// securityFlags control how a server protects its connections.
type securityFlags struct {
	CertsDir    directory `placeholder:"DIR" help:"Directory with ca.crt, node.crt and node.key, as holdfast cert creates them. Enables mutual TLS, authentication and RBAC. Required if other machines can reach this server."`
	ClusterName string    `placeholder:"NAME" help:"Name of the cluster in its certificates. Required with --certs-dir."`
	Insecure    bool      `help:"Run without TLS, authentication and authorization, even if other machines can reach this server."`
}

// warnInsecure warns that the server is unprotected. It bypasses --log-level, so that the operator sees the warning at
// every start.
func warnInsecure(log *slog.Logger) {
	const message = "--insecure: this server uses no TLS and no authorization; " +
		"whoever reaches its ports can read and change everything"
	warning := slog.NewRecord(time.Now(), slog.LevelWarn, message, 0)
	_ = log.Handler().Handle(context.Background(), warning) // our handler never fails
}

// validateSecurity checks that the flags can be combined.
func (f securityFlags) validateSecurity() error {
	hasCerts := f.CertsDir != ""
	switch {
	case !hasCerts && f.ClusterName != "":
		return usageErrorf("--cluster-name needs --certs-dir")
	case hasCerts && f.Insecure:
		return usageErrorf("--insecure and --certs-dir are mutually exclusive")
	case hasCerts && f.ClusterName == "":
		return usageErrorf("--certs-dir needs --cluster-name, the name of the cluster in its certificates")
	}
	return nil
}

// openCertificates opens the server's certificates, which must cover the advertised addresses, and reloads them on
// SIGHUP. The store is nil without --certs-dir. The caller calls closeStore after the server has stopped.
func (f securityFlags) openCertificates(
	role certs.Role, id string, log *slog.Logger, registry prometheus.Registerer, advertised ...string,
) (store *certs.Store, closeStore func(), err error) {
	if err := f.validateSecurity(); err != nil {
		return nil, nil, err
	}
	if f.CertsDir == "" {
		if f.Insecure {
			warnInsecure(log)
		}
		return nil, func() {}, nil
	}

	store, err = certs.Open(certs.Config{
		Dir:     string(f.CertsDir),
		Cluster: f.ClusterName,
		Role:    role,
		Name:    id,
		Hosts:   specificHosts(advertised),
		Logger:  log,
	})
	if err != nil {
		return nil, nil, usageErrorf("--certs-dir: %w", err)
	}

	registry.MustRegister(certmetrics.Collector(store))
	stop := onHangup(func() { _ = store.Reload() }) // Reload logs its error
	return store, func() {
		stop()
		store.Close()
	}, nil
}

// specificHosts returns the hosts of the addresses that name one. It leaves invalid addresses for Config.Validate to
// report.
func specificHosts(addresses []string) (hosts []string) {
	for _, address := range addresses {
		if host, err := parseHost(address); err == nil && !isUnspecified(host) {
			hosts = append(hosts, host)
		}
	}
	return hosts
}

// authorizationFlags configure how nodes and coordinators enforce the RBAC policy.
type authorizationFlags struct {
	AuditLog          string        `placeholder:"FILE" computed:"off" help:"File that records admin commands and denied requests, one JSON object on each line."`
	TrustedProxies    []network     `placeholder:"ADDRESS" help:"Addresses or networks of proxies whose X-Forwarded-For header is trusted. The client's address is used in the audit log, and to delay clients with wrong tokens."`
	RBACPolicyTimeout time.Duration `placeholder:"DURATION" default:"0" help:"Time without contact with the coordinators after which tokens are rejected with status 503, because they may have been revoked. With 0, they remain valid."`
}

// authorizationSettings converts the flags. It leaves Enabled unset, because certificates turn authorization on by
// themselves.
func (f authorizationFlags) authorizationSettings() httpaccess.Settings {
	s := httpaccess.Settings{AuditLog: f.AuditLog, PolicyTimeout: f.RBACPolicyTimeout}
	for _, n := range f.TrustedProxies {
		s.TrustedProxies = append(s.TrustedProxies, netip.Prefix(n))
	}
	return s
}

// logFlags are the log flags of coordinators and nodes.
type logFlags struct {
	LogLevel  slog.Level `placeholder:"LEVEL" default:"info" limit:"debug, info, warn or error" help:"Minimum log level. SIGHUP reloads it from the configuration file."`
	LogFormat string     `placeholder:"FORMAT" default:"text" enum:"text,json" help:"Format of the log."`
}

// openLog opens the server's log, and keeps SIGPIPE and SIGHUP from killing the process, so that the server survives
// the loss of the log's reader or of its terminal. SIGHUP instead parses the configuration again to reload the log
// level. flagsOf picks this server's flags from the parsed configuration.
func (f logFlags) openLog(t *terminal, flagsOf func(*commandLine) logFlags) (log *slog.Logger, closeLog func()) {
	signal.Ignore(syscall.SIGPIPE)
	logger := logging.New(t.err, f.LogLevel, f.LogFormat == "json")
	for _, err := range t.ignoredFlags {
		logger.Warn("flag value ignored; starting without it", "err", err)
	}

	stop := onHangup(func() {
		line := &commandLine{}
		if _, err := newParser(line, io.Discard, io.Discard).Parse(t.args); err != nil {
			logger.Error("cannot reload the log level; keeping the current one", "err", err)
			return
		}
		level := flagsOf(line).LogLevel
		logger.Level.Set(level)
		logger.Info("log level reloaded", "log_level", level)
	})

	return logger.Logger, func() {
		stop()
		logger.Close()
	}
}

// onHangup calls reload after each SIGHUP until stop is called, which waits for a reload in progress.
func onHangup(reload func()) (stop func()) {
	hangups := make(chan os.Signal, 1)
	done := make(chan struct{})
	signal.Notify(hangups, syscall.SIGHUP)
	go func() {
		defer close(done)
		for range hangups {
			reload()
		}
	}()

	return func() {
		signal.Stop(hangups) // after Stop, nothing sends on the channel, so it can be closed
		close(hangups)
		<-done
	}
}

// newRegistry returns a server's metrics registry, which already includes the build, runtime and process metrics.
func newRegistry() *prometheus.Registry {
	registry := prometheus.NewRegistry()
	build := prometheus.NewGaugeFunc(prometheus.GaugeOpts{
		Name:        "holdfast_build_info",
		Help:        "Always 1. The labels have the version of Holdfast and of Go.",
		ConstLabels: prometheus.Labels{"version": buildVersion(), "goversion": runtime.Version()},
	}, func() float64 { return 1 })

	process := collectors.NewProcessCollector(collectors.ProcessCollectorOpts{})
	registry.MustRegister(build, collectors.NewGoCollector(), process)
	return registry
}
