package bundle

import (
	"bytes"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"os"
	"path"
	"path/filepath"
	"slices"
	"time"

	"github.com/holdfast-io/holdfast/transport/certs"
	"github.com/holdfast-io/holdfast/transport/textfile"
)

// Bundle is a validated bundle. It is meant for a machine if Config.Node is set, and otherwise for an administrator.
type Bundle struct {
	Cluster string // the cluster's name
	Config  Config

	files        archive
	settingsFile string // ConfigFile or ClusterFile
	holders      []holder
}

// A holder is a server or a client for which the bundle contains a certificate.
type holder struct {
	dir      string // the directory of its certificates in the bundle
	identity certs.Identity
}

// Owners maps a role to the owner of its certificate files. For a missing role, that is the user of this process.
type Owners map[certs.Role]*Owner

// Read reads a bundle, and checks that its certificates are valid now.
func Read(r io.Reader) (*Bundle, error) {
	const want = "want a .tar file of holdfast bundle create"
	files, err := decodeArchive(r)
	if err != nil {
		return nil, fmt.Errorf("%w: %s", err, want)
	}

	b := &Bundle{files: files}
	switch {
	case files[ConfigFile] != nil:
		err = b.initForMachine()
	case files[ClusterFile] != nil:
		err = b.initForAdmin()
	default:
		err = fmt.Errorf("it has neither %s nor %s: %s", ConfigFile, ClusterFile, want)
	}
	if err != nil {
		return nil, err
	}

	for _, h := range b.holders {
		if err := b.verify(h, files[path.Join(h.dir, certs.CAFile)]); err != nil {
			return nil, fmt.Errorf("certificate of %s: %w", h.identity, err)
		}
	}
	return b, nil
}

// initForMachine fills in the fields of a machine's bundle from its ConfigFile.
func (b *Bundle) initForMachine() (err error) {
	if b.Config, err = DecodeConfig(b.files[ConfigFile]); err != nil {
		return fmt.Errorf("%s: %w", ConfigFile, err)
	}
	if b.Config.Node == nil {
		return fmt.Errorf("%s has no node", ConfigFile)
	}

	b.Cluster = b.Config.Node.ClusterName
	b.settingsFile = ConfigFile
	b.addHolder("node", certs.Node, b.Config.Node.ID)
	if c := b.Config.Coordinator; c != nil {
		b.addHolder("coordinator", certs.Coordinator, c.ID)
	}
	return nil
}

// initForAdmin fills in the fields of the administrator's bundle from its ClusterFile.
func (b *Bundle) initForAdmin() error {
	c, err := decodeCluster(b.files[ClusterFile])
	if err != nil {
		return fmt.Errorf("%s: %w", ClusterFile, err)
	}

	b.Cluster = c.Name
	b.settingsFile = ClusterFile
	b.addHolder(archiveRoot, certs.Client, adminName)
	return nil
}

func (b *Bundle) addHolder(dir string, role certs.Role, name string) {
	identity := certs.Identity{Cluster: b.Cluster, Role: role, Name: name}
	b.holders = append(b.holders, holder{dir: dir, identity: identity})
}

// HasCertificateOf reports whether the bundle contains a certificate for an identity, given in its URI form.
func (b *Bundle) HasCertificateOf(identity string) bool {
	return slices.ContainsFunc(b.holders, func(h holder) bool { return h.identity.String() == identity })
}

// verify checks that a holder's certificate matches its key and its identity, and was issued by a trusted CA.
func (b *Bundle) verify(h holder, trusted []byte) error {
	certificateName, keyName := certs.Files(h.identity.Role)
	pair, err := tls.X509KeyPair(b.files[path.Join(h.dir, certificateName)], b.files[path.Join(h.dir, keyName)])
	if err != nil {
		return err
	}
	if identity, err := certs.IdentityOf(pair.Leaf); err != nil || identity != h.identity {
		return fmt.Errorf("it belongs to %s", pair.Leaf.Subject)
	}

	roots := x509.NewCertPool()
	roots.AppendCertsFromPEM(trusted) // if trusted contains no certificate, Verify fails
	options := x509.VerifyOptions{Roots: roots, KeyUsages: []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}}
	_, err = pair.Leaf.Verify(options)
	return err
}

// certificates returns the files of all holders, for an installation in dir.
func (b *Bundle) certificates(dir string, owners Owners) (files []file) {
	for _, h := range b.holders {
		certificateName, keyName := certs.Files(h.identity.Role)
		owner := owners[h.identity.Role]
		for _, name := range []string{certs.CAFile, keyName, certificateName} {
			content := b.files[path.Join(h.dir, name)]
			files = append(files, file{path: filepath.Join(dir, h.dir, name), content: content, owner: owner})
		}
	}
	return files
}

// Install writes the bundle's files to a directory and sets the owners of the certificates. It never replaces a file,
// but skips those that already match the bundle, so that an installation can be retried.
func (b *Bundle) Install(dir string, owners Owners) error {
	// The settings are written first, so that dir is created with their owner and mode rather than a certificate's.
	settings := file{
		path:     filepath.Join(dir, b.settingsFile),
		content:  b.files[b.settingsFile],
		isPublic: b.settingsFile == ConfigFile, // both servers read it, and they run as different users
	}

	var missing []file
	for _, f := range append([]file{settings}, b.certificates(dir, owners)...) {
		switch content, err := os.ReadFile(f.path); {
		case errors.Is(err, fs.ErrNotExist):
			missing = append(missing, f)
		case err != nil:
			return err
		case !bytes.Equal(content, f.content):
			return fmt.Errorf("%s already exists and differs from the bundle's, so nothing was written. "+
				"To replace only the certificates, use --renew", f.path)
		}
	}
	return writeAll(missing)
}

// Renew replaces the certificates of an earlier bundle for the same servers, and keeps the settings.
func (b *Bundle) Renew(dir string, owners Owners) error {
	for _, h := range b.holders {
		if err := b.checkInstalled(h, filepath.Join(dir, h.dir)); err != nil {
			return fmt.Errorf("%w; nothing was changed", err)
		}
	}

	files := b.certificates(dir, owners)
	for i := range files {
		files[i].replace = true
	}
	return writeAll(files)
}

// checkInstalled checks that a directory contains an earlier certificate of the same holder. The installed CAs must
// also trust the new certificate, because the other servers use the same CAs and would otherwise reject it.
func (b *Bundle) checkInstalled(h holder, dir string) error {
	installed, err := certs.List(dir)
	if err != nil {
		return fmt.Errorf("--renew needs an installed bundle: %w", err)
	}
	// The holder's own certificate is listed last, after those of the CAs.
	if owner := installed[len(installed)-1].Owner; owner != h.identity.String() {
		return fmt.Errorf("%s has the certificate of %s, but the bundle is for %s", dir, owner, h.identity)
	}

	isValidCA := func(c certs.Certificate) bool { return c.File == certs.CAFile && time.Now().Before(c.NotAfter) }
	if !slices.ContainsFunc(installed, isValidCA) {
		return nil // the servers reject each other anyway, and an expired CA cannot sign a bundle with its successor
	}

	trustedFile := filepath.Join(dir, certs.CAFile)
	trusted, err := textfile.Read(trustedFile)
	if err != nil {
		return err
	}
	if err := b.verify(h, trusted); err != nil {
		return fmt.Errorf("the bundle comes from a CA that is not valid in %s: %w", trustedFile, err)
	}
	return nil
}
