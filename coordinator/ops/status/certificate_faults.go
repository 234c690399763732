package status

import (
	"fmt"
	"net"
	"slices"
	"time"

	"github.com/dustin/go-humanize/english"

	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/transport/certs"
)

const (
	// CertificateWarning is how long before its end a certificate is a fault, and has an event.
	CertificateWarning = 30 * 24 * time.Hour
	// certificateUrgency is how long before its end that fault makes the cluster degraded.
	certificateUrgency = 7 * 24 * time.Hour
)

// CertificateEnds says when the certificates of a server end. Both times are zero without TLS.
type CertificateEnds struct {
	Own       time.Time `json:"own,omitzero"`
	Authority time.Time `json:"authority,omitzero"` // Authority is the earliest end in ca.crt
}

// EndsOf returns the ends of the certificates in a store, which may be nil.
func EndsOf(store *certs.Store) (ends CertificateEnds) {
	if store == nil {
		return ends
	}
	for certificate, end := range store.Stats().Ends {
		if certificate.File != certs.AuthoritiesFile {
			ends.Own = end
		} else if ends.Authority.IsZero() || end.Before(ends.Authority) {
			ends.Authority = end
		}
	}
	return ends
}

// endingCertificate is the certificate of a server that ends within CertificateWarning.
type endingCertificate struct {
	role     certs.Role
	id, addr string
	end      time.Time
}

func (d *diagnosis) checkCertificates() {
	endsSoon := func(end time.Time) bool { return !end.IsZero() && end.Sub(d.now) < CertificateWarning }
	authorities := []time.Time{d.certificates.Authority}
	var ending []endingCertificate
	for _, c := range d.out.Cluster.Coordinators {
		if r := d.coordinators[c.ID].value; r != nil {
			authorities = append(authorities, r.Certificates.Authority)
			ending = append(ending, endingCertificate{certs.Coordinator, c.ID, c.HTTPAddr, r.Certificates.Own})
		}
	}
	for i := range d.out.Nodes {
		if n := &d.out.Nodes[i]; n.Figures != nil {
			ending = append(ending, endingCertificate{certs.Node, string(n.ID), n.HTTPAddr, n.Figures.CertificateExpires})
		}
	}
	// A certificate that ends with its authority needs a new authority first.
	ending = slices.DeleteFunc(ending, func(c endingCertificate) bool {
		return !endsSoon(c.end) || slices.ContainsFunc(authorities, c.end.Equal)
	})
	if authorities = slices.DeleteFunc(authorities, func(end time.Time) bool { return !endsSoon(end) }); len(authorities) > 0 {
		f := d.certificateFault("The certificate authority", slices.MinFunc(authorities, time.Time.Compare))
		f.Detail = "It is in `ca.crt`. `holdfast cert list --certs-dir DIR` shows the certificates of a server."
		f.ToDo = "Create the next one: `holdfast cert create-ca --certs-dir ca2 --cluster-name NAME`. Add it to every `ca.crt`, replace all certificates, and then take the old one out."
		f.Risk = "When it ends, no server and no client with one of its certificates can connect."
		d.add(f)
	}
	if len(ending) > 0 {
		slices.SortStableFunc(ending, func(a, b endingCertificate) int { return a.end.Compare(b.end) })
		d.add(d.serverCertificatesFault(ending))
	}
}

// serverCertificatesFault tells of certificates, sorted by their ends.
func (d *diagnosis) serverCertificatesFault(ending []endingCertificate) Fault {
	first := ending[0]
	host, _, _ := net.SplitHostPort(first.addr)
	f := d.certificateFault(fmt.Sprintf("The certificate of %s %s", first.role, first.id), first.end)
	f.Detail = each(ending, func(c endingCertificate) string {
		return fmt.Sprintf("The certificate of %s %s is valid until %s.", c.role, c.id, c.end.UTC().Format("2006-01-02 15:04 UTC"))
	})
	f.ToDo = fmt.Sprintf("Create a new one, on the computer with the authority's key: `holdfast cert create-%s %s %s --certs-dir %[2]s --ca-key ca/ca.key --overwrite`. Copy it into the server's `--certs-dir`. The server reads it within 10 s, without a restart.",
		first.role, first.id, host)
	f.ToDo = sentences(f.ToDo, english.PluralWord(len(ending), "", "Do the same for the others."))
	f.Risk = "When a certificate ends, its server loses all connections."
	for _, c := range ending {
		if c.role == certs.Node {
			f.Nodes = append(f.Nodes, partition.NodeID(c.id))
		}
	}
	return f
}

func (d *diagnosis) certificateFault(subject string, end time.Time) Fault {
	left := end.Sub(d.now)
	f := Fault{
		Code: "certificate-expiring", Level: Info, Title: fmt.Sprintf("%s ends in %s.", subject, duration(left)),
		Wait: "Holdfast does not renew certificates by itself.", Runbook: "A certificate expires soon",
	}
	if left < certificateUrgency {
		f.Level = Warning
	}
	if left <= 0 {
		f.Title = fmt.Sprintf("%s ended %s.", subject, d.ago(end))
	}
	return f
}
