package main

import (
	"context"
	"log/slog"
	"net/netip"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/httpaccess"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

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
