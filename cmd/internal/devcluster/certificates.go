package devcluster

import (
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

// clusterName is in all certificates of a development cluster.
const clusterName = "dev"

// certificatesPath is the subdirectory for the certificates in a cluster's directory.
func certificatesPath(dir, name string) string { return filepath.Join(dir, "certs", name) }

// CreateCertificates creates new certificates for all servers, and for a client named admin. It
// returns the client's directory.
func CreateCertificates(dir string, l *Layout) (clientDir string, err error) {
	if err := os.RemoveAll(certificatesPath(dir, "")); err != nil {
		return "", err
	}
	a, err := ca.New(clusterName, ca.DefaultLifetime)
	if err != nil {
		return "", err
	}
	write := func(path string, role certs.Role, name string) {
		if err == nil {
			_, err = a.Write(path, certs.Identity{Cluster: clusterName, Role: role, Name: name}, nil, ca.DefaultLeafLifetime, false)
		}
	}
	for _, s := range l.Coordinators {
		write(certificatesPath(dir, s.Name), certs.Coordinator, s.Name)
	}
	for _, s := range l.Nodes {
		write(certificatesPath(dir, s.Name), certs.Node, s.Name)
	}
	clientDir = certificatesPath(dir, "client")
	write(clientDir, certs.Client, "admin")
	return clientDir, err
}

// openCertificates returns the certificates of a server, or nil if the cluster has none. Close closes
// them.
func (c *Cluster) openCertificates(role certs.Role, name string, registry prometheus.Registerer) (*certs.Store, error) {
	if !c.cfg.Secure {
		return nil, nil
	}
	s, err := certs.Open(certs.Config{
		Dir: certificatesPath(c.cfg.Dir, name), Cluster: clusterName, Role: role, Name: name, Logger: c.cfg.Logger,
	})
	if err == nil {
		c.certificates = append(c.certificates, s)
		registry.MustRegister(certmetrics.Collector(s))
	}
	return s, err
}
