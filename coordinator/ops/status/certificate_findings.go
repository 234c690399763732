package status

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

const (
	// CertificateWarning is how long before its expiry a certificate is a finding, and has an event.
	CertificateWarning = 30 * 24 * time.Hour
	// certificateUrgency is how long before its expiry that finding makes the cluster degraded.
	certificateUrgency = 7 * 24 * time.Hour
)

// CertificateExpiry says when the certificates of a server expire. Both times are zero without TLS.
type CertificateExpiry struct {
	Own time.Time `json:"own,omitzero"`
	CA  time.Time `json:"ca,omitzero"` // the earliest expiry in ca.crt
}

// ExpiryOf returns the expiry times of the certificates in a store, which may be nil.
func ExpiryOf(store *certs.Store) (expiry CertificateExpiry) {
	if store == nil {
		return expiry
	}
	for certificate, expires := range store.Stats().Expiries {
		if certificate.File != certs.CAFile {
			expiry.Own = expires
		} else if expiry.CA.IsZero() || expires.Before(expiry.CA) {
			expiry.CA = expires
		}
	}
	return expiry
}

// expiringCertificate is the certificate of a server that expires within CertificateWarning.
type expiringCertificate struct {
	role     certs.Role
	id, addr string
	expires  time.Time
}

func (d *diagnosis) checkCertificates() {
	expiresSoon := func(expires time.Time) bool { return !expires.IsZero() && expires.Sub(d.now) < CertificateWarning }
	caExpiries := []time.Time{d.certificates.CA}
	var expiring []expiringCertificate
	for _, c := range d.out.Cluster.Coordinators {
		if r := d.coordinators[c.ID].value; r != nil {
			caExpiries = append(caExpiries, r.Certificates.CA)
			expiring = append(expiring, expiringCertificate{certs.Coordinator, c.ID, c.HTTPAddr, r.Certificates.Own})
		}
	}
	for i := range d.out.Nodes {
		if n := &d.out.Nodes[i]; n.Stats != nil {
			expiring = append(expiring, expiringCertificate{certs.Node, string(n.ID), n.HTTPAddr, n.Stats.CertificateExpires})
		}
	}
	// A certificate that expires with its CA needs a new CA first.
	expiring = slices.DeleteFunc(expiring, func(c expiringCertificate) bool {
		return !expiresSoon(c.expires) || slices.ContainsFunc(caExpiries, c.expires.Equal)
	})
	if caExpiries = slices.DeleteFunc(caExpiries, func(expires time.Time) bool { return !expiresSoon(expires) }); len(caExpiries) > 0 {
		f := d.certificateFinding("The certificate authority", slices.MinFunc(caExpiries, time.Time.Compare))
		f.Detail = "It is in `ca.crt`. `holdfast cert list --certs-dir DIR` shows the certificates of a server."
		f.ToDo = "Create the next one: `holdfast cert create-ca --certs-dir ca2 --cluster-name NAME`. Add it to every `ca.crt`, replace all certificates, and then take the old one out."
		f.Risk = "When it expires, no server and no client with one of its certificates can connect."
		d.add(f)
	}
	if len(expiring) > 0 {
		slices.SortStableFunc(expiring, func(a, b expiringCertificate) int { return a.expires.Compare(b.expires) })
		d.add(d.serverCertificatesFinding(expiring))
	}
}

// serverCertificatesFinding reports certificates, sorted by expiry.
func (d *diagnosis) serverCertificatesFinding(expiring []expiringCertificate) Finding {
	first := expiring[0]
	host, _, _ := net.SplitHostPort(first.addr)
	f := d.certificateFinding(fmt.Sprintf("The certificate of %s %s", first.role, first.id), first.expires)
	f.Detail = each(expiring, func(c expiringCertificate) string {
		return fmt.Sprintf("The certificate of %s %s is valid until %s.", c.role, c.id, c.expires.UTC().Format("2006-01-02 15:04 UTC"))
	})
	f.ToDo = fmt.Sprintf("Create new ones, on the computer with the CA's key: `holdfast bundle create NAME --renew`, and install them as it says. "+
		"For a server without a bundle, run `holdfast cert create-%s %s %s --certs-dir %[2]s --ca-key ca/ca.key --overwrite`, and copy the files into its `--certs-dir`. "+
		"A server reads them within 10 s, without a restart.", first.role, first.id, host)
	f.Risk = "When a certificate expires, its server loses all connections."
	for _, c := range expiring {
		if c.role == certs.Node {
			f.Nodes = append(f.Nodes, partition.NodeID(c.id))
		}
	}
	return f
}

func (d *diagnosis) certificateFinding(subject string, expires time.Time) Finding {
	left := expires.Sub(d.now)
	f := Finding{
		Code: "certificate-expiring", Severity: Info, Title: fmt.Sprintf("%s expires in %s.", subject, duration(left)),
		Wait: "Holdfast does not renew certificates by itself.", Runbook: "A certificate expires soon",
	}
	if left < certificateUrgency {
		f.Severity = Warning
	}
	if left <= 0 {
		f.Title = fmt.Sprintf("%s expired %s.", subject, d.ago(expires))
	}
	return f
}
