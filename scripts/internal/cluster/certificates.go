package cluster

import (
	"net/http"
	"path/filepath"

	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// ClusterName is the name of the cluster in all certificates.
const ClusterName = "test"

// createCertificates creates a CA, and the certificate of the client that sends the requests.
func (c *Cluster) createCertificates() (err error) {
	if c.CA, err = ca.Create(filepath.Join(c.Options.Dir, "certs", "ca", "ca.key"), ClusterName, ca.DefaultLifetime); err != nil {
		return err
	}
	c.ClientCerts = filepath.Join(c.Options.Dir, "certs", "client")
	if err := WriteCertificate(c.CA, c.ClientCerts, certs.Client, "admin"); err != nil {
		return err
	}
	c.Client, err = certs.Open(certs.Config{Dir: c.ClientCerts, Role: certs.Client})
	return err
}

// WriteCertificate writes a new certificate of a process to a directory.
func WriteCertificate(a *ca.CA, dir string, role certs.Role, name string, hosts ...string) error {
	_, err := a.Write(dir, certs.Identity{Cluster: ClusterName, Role: role, Name: name}, hosts, ca.DefaultLeafLifetime, true)
	return err
}

// secure creates a member's certificate, and the flags that use it.
func (c *Cluster) secure(m *Member, host string) error {
	if !c.Options.Secure {
		if c.Options.Place != nil || c.hasRoundTrips() {
			m.security = []string{"--insecure"}
		}
		return nil
	}
	m.Client = c.Client
	m.ClientCerts = c.ClientCerts
	m.Certs = filepath.Join(c.Options.Dir, "certs", m.Name)
	m.security = []string{"--certs-dir", m.Certs, "--cluster-name", ClusterName}
	m.https = &http.Client{Transport: &http.Transport{DisableKeepAlives: true, DialTLSContext: c.Client.DialHTTP}}
	return WriteCertificate(c.CA, m.Certs, m.Role(), m.Name, host)
}

// Role returns the role in the member's certificate.
func (m *Member) Role() certs.Role {
	if m.Node {
		return certs.Node
	}
	return certs.Coordinator
}
