package main

import (
	"cmp"
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator/access"
	"github.com/holdfast-io/holdfast/coordinator/access/ca"
	"github.com/holdfast-io/holdfast/dataplane/admin"
	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/shellword"
)

type certCommand struct {
	CreateCA          certCreateCACommand          `cmd:"" name:"create-ca" help:"Create a certificate authority (CA), for a rotation or for a cluster without bundles."`
	CreateNode        certCreateNodeCommand        `cmd:"" help:"Create the certificate of a data node, or of a server that uses the cluster library."`
	CreateCoordinator certCreateCoordinatorCommand `cmd:"" help:"Create the certificate of a coordinator."`
	CreateClient      certCreateClientCommand      `cmd:"" help:"Create the certificate of a client."`
	CreateFollower    certCreateFollowerCommand    `cmd:"" help:"Create the certificate of a process that only follows the partition map."`
	List              certListCommand              `cmd:"" help:"List the certificates in a directory."`
	Revoke            certRevokeCommand            `cmd:"" help:"Revoke certificates before they expire. Their connections close within 2 s."`
	Unrevoke          certUnrevokeCommand          `cmd:"" help:"Cancel a revocation."`
	Revoked           certRevokedCommand           `cmd:"" help:"List the revoked certificates."`
}

type certCreateCACommand struct {
	CertsDir    directory     `required:"" env:"-" placeholder:"DIR" help:"Directory for ca.crt and ca.key. It is created if it does not exist."`
	ClusterName string        `required:"" placeholder:"NAME" help:"Name of the cluster, which appears in all its certificates."`
	Lifetime    time.Duration `env:"-" placeholder:"DURATION" computed:"10 years" help:"Time after which the CA expires."`
}

// Run creates a CA.
func (c *certCreateCACommand) Run(t *terminal) error {
	keyPath := filepath.Join(string(c.CertsDir), certs.CAKeyFile)
	if _, err := ca.Create(keyPath, c.ClusterName, cmp.Or(c.Lifetime, ca.DefaultLifetime)); err != nil {
		return usageError(err)
	}

	_, err := fmt.Fprintf(t.out,
		"Created %s and %s. Anyone with the key can add nodes to the cluster: keep it off the servers.\n",
		filepath.Join(string(c.CertsDir), certs.CAFile), keyPath)
	return err
}

// certFlags are the flags of the commands that sign a certificate.
type certFlags struct {
	CertsDir    directory     `required:"" env:"-" placeholder:"DIR" help:"Directory for the certificate, its key and ca.crt. It is created if it does not exist."`
	CAKey       filePath      `name:"ca-key" env:"-" placeholder:"FILE" computed:"ca.key in --certs-dir, or that of the user's cluster" help:"Key of the CA. Its certificate must be in ca.crt beside it, or in --certs-dir."`
	ClusterName string        `placeholder:"NAME" computed:"the name in the CA's certificate" help:"Name of the cluster."`
	Lifetime    time.Duration `env:"-" placeholder:"DURATION" computed:"5 years" help:"Time after which the certificate expires."`
	Overwrite   bool          `env:"-" help:"Replace the certificate that is in --certs-dir. A running server loads the new one within 10 seconds."`
}

// create signs a certificate and writes it.
func (f certFlags) create(t *terminal, role certs.Role, name string, hosts []string) error {
	dir := string(f.CertsDir)
	keyPath, err := f.caKeyPath(t)
	if err != nil {
		return usageError(err)
	}
	authority, err := ca.Open(keyPath, dir)
	if err != nil {
		return usageError(err)
	}

	identity := certs.Identity{Cluster: cmp.Or(f.ClusterName, authority.Cluster()), Role: role, Name: name}
	replaced, _ := certs.List(dir) // the list only serves a warning, and a new directory has none
	path, err := authority.Write(dir, identity, hosts, cmp.Or(f.Lifetime, ca.DefaultLeafLifetime), f.Overwrite)
	if err != nil {
		return usageError(err)
	}
	t.warnOfDroppedNames(dir, replaced)
	t.warnOfCAExpiry(authority.Expiry())
	_, err = fmt.Fprintf(t.out, "Created %s for %s.\n", path, identity)
	return err
}

// caWarningTime is how long before the CA's expiry the commands that sign with it begin to warn. They warn earlier than
// holdfast status does, because an operator expects new certificates to last for years.
const caWarningTime = 365 * 24 * time.Hour

// warnOfCAExpiry warns if the CA, which has just signed certificates, expires soon.
func (t *terminal) warnOfCAExpiry(expiry time.Time) {
	if time.Until(expiry) < caWarningTime {
		fmt.Fprintf(t.err, "Warning: the CA expires on %s, and so do its certificates. Before then, %s.\n",
			expiry.Format(time.DateOnly), ca.RotationAdvice)
	}
}

// warnOfDroppedNames prints the CAs, identities and hosts that a directory has lost since it contained the certificates
// in before. They are not carried over, because the operator may have meant to drop them.
func (t *terminal) warnOfDroppedNames(dir string, before []certs.Certificate) {
	after, _ := certs.List(dir) // if the directory has become unreadable, all names count as dropped
	kept := namesIn(after)
	dropped := slices.DeleteFunc(namesIn(before), func(name string) bool { return slices.Contains(kept, name) })
	if len(dropped) > 0 {
		fmt.Fprintf(t.err, "Warning: the certificates in %s no longer include: %s.\n",
			dir, safeText(strings.Join(dropped, ", ")))
	}
}

func namesIn(certificates []certs.Certificate) (names []string) {
	for _, c := range certificates {
		if c.File == certs.CAFile { // the CAs of a rotation differ only in their serial numbers
			names = append(names, fmt.Sprintf("CA %s (serial %s)", c.Owner, c.Serial))
			continue
		}
		names = append(names, "identity "+c.Owner)
		for _, host := range c.Hosts {
			names = append(names, "host "+host)
		}
	}
	return names
}

// caKeyPath locates the signing key: --ca-key, the key in --certs-dir, or the key of the user's cluster, in that order
// of preference.
func (f certFlags) caKeyPath(t *terminal) (string, error) {
	if f.CAKey != "" {
		return string(f.CAKey), nil
	}
	inCertsDir := filepath.Join(string(f.CertsDir), certs.CAKeyFile)
	if _, err := os.Stat(inCertsDir); err == nil {
		return inCertsDir, nil
	}

	names := t.clusterNames()
	if f.ClusterName != "" {
		names = slices.DeleteFunc(names, func(name string) bool { return name != f.ClusterName })
	}
	switch {
	case len(names) == 0:
		return inCertsDir, nil // opening it reports that the key is missing
	case len(names) > 1:
		return "", fmt.Errorf("several clusters are installed (%s): choose one with --cluster-name",
			strings.Join(names, ", "))
	}
	return filepath.Join(t.configDir, names[0], certs.CAKeyFile), nil
}

// certHosts are the hosts of a server's certificate.
type certHosts struct {
	Hosts []string `arg:"" optional:"" name:"host" help:"Host names and IP addresses that clients use to reach the server. localhost is always added."`
}

type certCreateNodeCommand struct {
	certFlags
	ID string `arg:"" name:"id" help:"ID of the node, such as n1."`
	certHosts
}

// Run creates the certificate of a node.
func (c *certCreateNodeCommand) Run(t *terminal) error { return c.create(t, certs.Node, c.ID, c.Hosts) }

type certCreateCoordinatorCommand struct {
	certFlags
	ID string `arg:"" name:"id" help:"ID of the coordinator, such as c1."`
	certHosts
}

// Run creates the certificate of a coordinator.
func (c *certCreateCoordinatorCommand) Run(t *terminal) error {
	return c.create(t, certs.Coordinator, c.ID, c.Hosts)
}

type certCreateClientCommand struct {
	certFlags
	Name string `arg:"" help:"Name of the client, such as admin."`
}

// Run creates the certificate of a client.
func (c *certCreateClientCommand) Run(t *terminal) error {
	return c.create(t, certs.Client, c.Name, nil)
}

type certCreateFollowerCommand struct {
	certFlags
	Name string `arg:"" help:"Name of the process."`
}

// Run creates the certificate of a follower, which is a process that only follows the partition map.
func (c *certCreateFollowerCommand) Run(t *terminal) error {
	return c.create(t, certs.Follower, c.Name, nil)
}

type certListCommand struct {
	CertsDir directory `required:"" placeholder:"DIR" help:"Directory of the certificates."`
	outputFlags
}

// Run lists the certificates.
func (c *certListCommand) Run(t *terminal) error {
	all, err := certs.List(string(c.CertsDir))
	if err != nil {
		return err
	}

	rows := table{{"FILE", "OWNER", "EXPIRES", "SERIAL", "HOSTS"}}
	for _, cert := range all {
		expires := cert.NotAfter.Format(time.DateOnly)
		rows.add(cert.File, cert.Owner, expires, cert.Serial, strings.Join(cert.Hosts, " "))
	}
	return c.printTable(t, map[string]any{"certificates": all}, rows)
}

// certSubject is an argument that selects certificates. It also accepts an identity in its URI form.
type certSubject struct{ access.CertificateSubject }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *certSubject) UnmarshalText(text []byte) error {
	if identity, err := certs.ParseIdentity(string(text)); err == nil {
		text = []byte(identity.Subject())
	}
	return s.CertificateSubject.UnmarshalText(text)
}

// isIdentity reports whether the subject is an identity such as node/n3, as opposed to a serial number.
func (s *certSubject) isIdentity() bool { return strings.Contains(s.String(), "/") }

type certRevokeCommand struct {
	adminFlags
	Subject certSubject `arg:"" help:"An identity such as node/n3 or client/ci, to revoke all its certificates, or one serial number from holdfast cert list. Prefix a short serial number with 0x. subject/NAME revokes the signed tokens of a subject."`
}

// Run revokes the certificates.
func (c *certRevokeCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.RevokeCertificates(ctx, c.Subject.CertificateSubject)
	if err != nil {
		return err
	}

	var text string
	switch {
	case access.IsSubjectName(c.Subject.String()):
		text = fmt.Sprintf("All signed tokens of %s are revoked, including any signed from now on.", c.Subject)
	case c.Subject.isIdentity():
		text = fmt.Sprintf("All certificates of %s are revoked, including any created from now on.", c.Subject)
	default:
		text = fmt.Sprintf("The certificate %s is revoked.", c.Subject)
	}
	undo := "holdfast cert unrevoke " + shellword.Quote(fmt.Sprint(c.Subject))
	return c.printPolicyChange(t, result, text+" To undo this: "+undo)
}

type certUnrevokeCommand struct {
	adminFlags
	Subject certSubject `arg:"" help:"The argument that was given to holdfast cert revoke."`
}

// Run cancels the revocation.
func (c *certUnrevokeCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	result, err := cluster.UnrevokeCertificates(ctx, c.Subject.CertificateSubject)
	if err != nil {
		return err
	}
	return c.printPolicyChange(t, result, fmt.Sprintf("Certificates of %s are no longer revoked.", c.Subject))
}

type certRevokedCommand struct{ serverFlags }

// Run lists the revocations.
func (c *certRevokedCommand) Run(ctx context.Context, t *terminal, cluster *admin.Client) error {
	list, err := cluster.Revocations(ctx)
	if err != nil {
		return err
	}

	rows := table{{"CERTIFICATES OF", "REVOKED"}}
	for _, r := range list.Revoked {
		rows.add(r.Subject, r.RevokedAt.UTC().Format(time.DateTime))
	}
	return c.printTable(t, list, rows)
}
