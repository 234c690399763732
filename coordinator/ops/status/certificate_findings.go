package status

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// CertificateExpiry contains the validity of a server's most urgent certificates. All times are zero without TLS.
// Releases up to 0.3.0 report only the expiry times.
type CertificateExpiry struct {
	Own     time.Time `json:"own,omitzero"` // when the server's certificate, or an intermediate one, expires
	OwnFrom time.Time `json:"own_from,omitzero"`
	CA      time.Time `json:"ca,omitzero"` // when a certificate in ca.crt expires
	CAFrom  time.Time `json:"ca_from,omitzero"`
}

func (e CertificateExpiry) own() certs.Validity { return certs.Validity{From: e.OwnFrom, Until: e.Own} }
func (e CertificateExpiry) ca() certs.Validity  { return certs.Validity{From: e.CAFrom, Until: e.CA} }

// Near returns when the most urgent certificate expires, or zero if that is too far away to warrant a finding.
func (e CertificateExpiry) Near(now time.Time) time.Time {
	if v := certs.MostUrgent(now, e.own(), e.ca()); v.StageAt(now) != certs.StageValid {
		return v.Until
	}
	return time.Time{}
}

// ExpiryOf describes the certificates in a store. The store is nil in a cluster without TLS.
func ExpiryOf(store *certs.Store) CertificateExpiry {
	if store == nil {
		return CertificateExpiry{}
	}

	now := time.Now()
	var own, ca certs.Validity
	for certificate, validity := range store.Validities() {
		if certificate.File == certs.CAFile {
			ca = certs.MostUrgent(now, ca, validity)
		} else {
			own = certs.MostUrgent(now, own, validity)
		}
	}
	return CertificateExpiry{Own: own.Until, OwnFrom: own.From, CA: ca.Until, CAFrom: ca.From}
}

// serverCertificate is the certificate of a node or a coordinator.
type serverCertificate struct {
	role     certs.Role
	id, addr string
	certs.Validity
}

// reportedCertificates returns the certificates of the servers that have responded, and those of their CAs.
func (d *diagnosis) reportedCertificates() (servers []serverCertificate, authorities []certs.Validity) {
	authorities = []certs.Validity{d.certificates.ca()}
	for _, c := range d.out.Cluster.Coordinators {
		if r := d.coordinators[c.ID].value; r != nil {
			authorities = append(authorities, r.Certificates.ca())
			servers = append(servers, serverCertificate{
				role: certs.Coordinator, id: c.ID, addr: c.HTTPAddr, Validity: r.Certificates.own(),
			})
		}
	}

	for i := range d.out.Nodes {
		n := &d.out.Nodes[i]
		if r := d.nodeReport(n.ID); r != nil {
			expiry := r.Certificates
			if expiry == (CertificateExpiry{}) {
				expiry.Own = r.Stats.CertificateExpires // release 0.3.0 reports only this
			}
			authorities = append(authorities, expiry.ca())
			servers = append(servers, serverCertificate{
				role: certs.Node, id: string(n.ID), addr: n.HTTPAddr, Validity: expiry.own(),
			})
		}
	}
	return servers, authorities
}

// checkCertificates reports the CAs and the servers' certificates that expire soon.
func (d *diagnosis) checkCertificates() {
	servers, authorities := d.reportedCertificates()
	expiring := slices.DeleteFunc(servers, func(c serverCertificate) bool {
		// A certificate that expires with its CA needs a new CA first.
		endsWithCA := slices.ContainsFunc(authorities, func(ca certs.Validity) bool { return ca.Until.Equal(c.Until) })
		return endsWithCA || c.StageAt(d.now) == certs.StageValid
	})

	if ca := certs.MostUrgent(d.now, authorities...); ca.StageAt(d.now) != certs.StageValid {
		d.add(d.authorityFinding(ca))
	}

	if len(expiring) > 0 {
		slices.SortStableFunc(expiring, func(a, b serverCertificate) int {
			return certs.CompareUrgency(a.Validity, b.Validity, d.now)
		})
		d.add(d.serverCertificatesFinding(expiring))
	}
}

// authorityFinding returns the finding for a CA that expires soon.
func (d *diagnosis) authorityFinding(ca certs.Validity) Finding {
	f := d.certificateFinding("The certificate authority", ca)
	f.Detail = "It is in `ca.crt`. `holdfast cert list --certs-dir DIR` shows the certificates of a server."
	f.ToDo = "Create the next one: `holdfast cert create-ca --certs-dir ca2 --cluster-name NAME`. " +
		"Add it to every `ca.crt`, replace all certificates, and then take the old one out."
	f.Risk = "When it expires, no server and no client with one of its certificates can connect."
	return f
}

// serverCertificatesFinding returns one finding for a non-empty list of certificates, whose most urgent one is first.
func (d *diagnosis) serverCertificatesFinding(expiring []serverCertificate) Finding {
	first := expiring[0]
	host, _, _ := net.SplitHostPort(first.addr)
	f := d.certificateFinding(fmt.Sprintf("The certificate of %s %s", first.role, first.id), first.Validity)
	f.Detail = each(expiring, func(c serverCertificate) string {
		return fmt.Sprintf("The certificate of %s %s is valid until %s.",
			c.role, c.id, c.Until.UTC().Format("2006-01-02 15:04 UTC"))
	})
	f.ToDo = fmt.Sprintf("Create new ones, on the computer with the CA's key: `holdfast bundle create NAME --renew`, "+
		"and install them as it says. "+
		"For a server without a bundle, "+
		"run `holdfast cert create-%s %s %s --certs-dir %[2]s --ca-key ca/ca.key --overwrite`, "+
		"and copy the files into its `--certs-dir`. "+
		"A server reads them within 10 s, without a restart.", first.role, first.id, host)
	f.Risk = "When a certificate expires, its server loses all connections."

	for _, c := range expiring {
		if c.role == certs.Node {
			f.Nodes = append(f.Nodes, partition.NodeID(c.id))
		}
	}
	return f
}

// certificateFinding returns the parts that the findings about CAs and about servers share.
func (d *diagnosis) certificateFinding(subject string, validity certs.Validity) Finding {
	f := Finding{
		Code:     "certificate-expiring",
		Severity: Info,
		Title:    fmt.Sprintf("%s %s.", subject, expiryText(validity.Until, d.now)),
		Wait:     "Holdfast does not renew certificates by itself.",
		Runbook:  "A certificate expires soon",
	}
	if validity.StageAt(d.now) >= certs.StageImminent {
		f.Severity = Warning
	}
	return f
}

// expiryText returns a text such as "expires in 3 days" or "expired 12 s ago".
func expiryText(end, now time.Time) string {
	if left := end.Sub(now); left > 0 {
		return "expires in " + duration(left)
	}
	return "expired " + duration(now.Sub(end)) + " ago"
}
