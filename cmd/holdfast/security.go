package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

// securityFlags say how a server protects its connections.
type securityFlags struct {
	CertsDir    directory `placeholder:"DIR" help:"Directory with ca.crt, node.crt and node.key, as holdfast cert creates them. Required if other machines can reach this server."`
	ClusterName string    `placeholder:"NAME" help:"Name of the cluster in its certificates. Required with --certs-dir."`
	Insecure    bool      `help:"Run without TLS and without authorization, although other machines can reach this server."`
}

// warnInsecure warns that the server has no protection. --log-level does not apply: the operator must learn of it
// at every start.
func warnInsecure(log *slog.Logger) {
	warning := slog.NewRecord(time.Now(), slog.LevelWarn,
		"--insecure: this server uses no TLS and no authorization; whoever reaches its ports can read and change everything", 0)
	_ = log.Handler().Handle(context.Background(), warning) // a log never fails
}

// openCertificates opens the server's certificates, or returns nil if it has none. SIGHUP reads them
// again. The caller closes them after the server.
func (f securityFlags) openCertificates(role certs.Role, id, httpAddr string, log *slog.Logger, registry prometheus.Registerer) (store *certs.Store, closeStore func(), err error) {
	switch {
	case f.CertsDir == "" && f.ClusterName != "":
		return nil, nil, usageError(errors.New("--cluster-name needs --certs-dir"))
	case f.CertsDir == "" && f.Insecure:
		warnInsecure(log)
		return nil, func() {}, nil
	case f.CertsDir == "":
		return nil, func() {}, nil
	case f.Insecure:
		return nil, nil, usageError(errors.New("--insecure does not go together with --certs-dir"))
	case f.ClusterName == "":
		return nil, nil, usageError(errors.New("--certs-dir needs --cluster-name, the name of the cluster in its certificates"))
	}
	host, _, err := net.SplitHostPort(httpAddr)
	if err != nil {
		return nil, nil, usageError(err)
	}
	store, err = certs.Open(certs.Config{
		Dir: string(f.CertsDir), Cluster: f.ClusterName, Role: role, Name: id, Hosts: []string{host}, Logger: log,
	})
	if err != nil {
		return nil, nil, usageError(fmt.Errorf("--certs-dir: %w", err))
	}
	registry.MustRegister(certmetrics.Collector(store))
	stop := onHangup(func() { _ = store.Reload() }) // Reload logs its error
	return store, func() {
		stop()
		store.Close()
	}, nil
}
