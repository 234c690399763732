package devcluster

import (
	"os"
	"path/filepath"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/certs/certmetrics"
)

// clusterName is the cluster's name in the certificates of every development cluster.
const clusterName = "dev"

// certificatesPath returns the directory for the certificates of one server or client.
func certificatesPath(dir, name string) string { return filepath.Join(dir, "certs", name) }

// CreateCertificates creates new certificates for all servers, and for a client named admin. It
// returns the client's directory.
func CreateCertificates(dir string, l *Layout) (clientDir string, err error) {
	if err := os.RemoveAll(certificatesPath(dir, "")); err != nil {
		return "", err
	}
	authority, err := ca.New(clusterName, ca.DefaultLifetime)
	if err != nil {
		return "", err
	}

	clientDir = certificatesPath(dir, "client")
	identityIn := map[string]certs.Identity{clientDir: {Role: certs.Client, Name: "admin"}}
	for _, s := range l.Coordinators {
		identityIn[certificatesPath(dir, s.Name)] = certs.Identity{Role: certs.Coordinator, Name: s.Name}
	}
	for _, s := range l.Nodes {
		identityIn[certificatesPath(dir, s.Name)] = certs.Identity{Role: certs.Node, Name: s.Name}
	}

	const overwrite = false // the old certificates were removed above
	for path, identity := range identityIn {
		identity.Cluster = clusterName
		var extraHosts []string // every server's certificate also covers localhost
		if identity.Role != certs.Client {
			extraHosts = []string{l.Host.advertised()}
		}
		if _, err := authority.Write(path, identity, extraHosts, ca.DefaultLeafLifetime, overwrite); err != nil {
			return "", err
		}
	}
	return clientDir, nil
}

// openCertificates opens a server's certificates, which stay open until the cluster is closed. It returns nil if the
// cluster runs without TLS.
func (c *Cluster) openCertificates(role certs.Role, name string, registry prometheus.Registerer) (*certs.Store, error) {
	if !c.cfg.Secure {
		return nil, nil
	}

	store, err := certs.Open(certs.Config{
		Dir:     certificatesPath(c.cfg.Dir, name),
		Cluster: clusterName,
		Role:    role,
		Name:    name,
		Logger:  c.cfg.Logger,
	})
	if err != nil {
		return nil, err
	}

	c.certificates = append(c.certificates, store)
	registry.MustRegister(certmetrics.Collector(store))
	return store, nil
}
