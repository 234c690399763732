package certs

import (
	"cmp"
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"slices"
	"time"
)

// A set is the parsed and validated content of the certificate files. It is immutable.
type set struct {
	files    files
	pool     *x509.CertPool // the CAs of ca.crt
	caCerts  []*x509.Certificate
	own      *tls.Certificate    // the certificate and key of this process; see hasOwnCertificate
	chain    []*x509.Certificate // own, followed by its intermediate certificates
	identity Identity            // the identity in own
	serial   string              // the serial number of own
	expires  time.Time           // when own or its CA expires, whichever is first
}

// hasOwnCertificate reports whether this process has a certificate. Only a client may lack one.
func (s *set) hasOwnCertificate() bool { return s.own != nil }

// newSet parses and validates the files, both at startup and on a reload. It reports all errors at once.
func newSet(c *Config, f files, now time.Time) (*set, error) {
	s := &set{files: f, pool: x509.NewCertPool()}
	errs := []error{s.addCAs(now)}
	if f.certificate != nil {
		errs = append(errs, s.addOwn(c, now))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return s, nil
}

// addCAs loads ca.crt. While a CA is being replaced, the file contains both the old
// and the new one. An expired CA does no harm as long as another one is valid.
func (s *set) addCAs(now time.Time) (err error) {
	if s.caCerts, err = parseCertificates(s.files.caCerts); err != nil {
		return fmt.Errorf("%s: %w", CAFile, err)
	}
	if len(s.caCerts) == 0 {
		return fmt.Errorf("%s has no certificate", CAFile)
	}

	for i, ca := range s.caCerts {
		maySign := ca.KeyUsage == 0 || ca.KeyUsage&x509.KeyUsageCertSign != 0 // zero means that no usage is excluded
		if !ca.IsCA || !ca.BasicConstraintsValid || !maySign {
			return fmt.Errorf("%s: certificate %d, %s, is not the certificate of a CA", CAFile, i+1, ca.Subject)
		}
		s.pool.AddCert(ca)
	}

	isValidNow := func(ca *x509.Certificate) bool { return checkDates(ca, now) == nil }
	if !slices.ContainsFunc(s.caCerts, isValidNow) {
		return fmt.Errorf("%s: %w", CAFile, checkDates(s.caCerts[0], now))
	}
	return nil
}

// addOwn loads the certificate of this process, with its key.
func (s *set) addOwn(c *Config, now time.Time) error {
	name, keyName := Files(c.Role)
	errorf := func(format string, args ...any) error { return fmt.Errorf(name+": "+format, args...) }

	chain, err := parseCertificates(s.files.certificate)
	if err != nil {
		return errorf("%w", err)
	}
	if len(chain) == 0 {
		return errorf("there is no certificate")
	}

	pair, err := tls.X509KeyPair(s.files.certificate, s.files.key)
	if err != nil {
		return errorf("%s does not belong to it: %w", keyName, err)
	}
	pair.Leaf = chain[0]
	s.own = &pair
	s.chain = chain
	s.serial = serialOf(chain[0])

	if err := s.verifyOwn(c, now); err != nil {
		return errorf("%w", err)
	}
	return nil
}

// verifyOwn checks the certificate of this process, and records its expiry and identity. It reports all errors, so
// that the operator can fix them at once.
func (s *set) verifyOwn(c *Config, now time.Time) error {
	leaf := s.chain[0]
	var errs []error
	if err := checkDates(leaf, now); err != nil {
		errs = append(errs, err) // verifyChain would only repeat this error
	} else {
		for _, usage := range usages(c.Role) {
			s.expires, err = s.verifyChain(s.chain, usage, now)
			errs = append(errs, err)
		}
	}

	if identity, err := IdentityOf(leaf); err != nil {
		errs = append(errs, err)
	} else {
		s.identity = identity
		errs = append(errs, c.checkIdentity(identity))
	}

	for _, host := range c.Hosts {
		if err := leaf.VerifyHostname(host); err != nil {
			errs = append(errs, fmt.Errorf("clients use the host %s, which is not in the certificate: %w", host, err))
		}
	}
	return errors.Join(errs...)
}

// checkIdentity returns an error if this process's certificate was issued to someone else. An empty Cluster or Name
// accepts any.
func (c *Config) checkIdentity(got Identity) error {
	want := Identity{Cluster: cmp.Or(c.Cluster, got.Cluster), Role: c.Role, Name: cmp.Or(c.Name, got.Name)}
	if got != want {
		return fmt.Errorf("the certificate belongs to %s, want %s", got, want)
	}
	return nil
}

// usages returns the extended key usages that a role's certificate needs. Nodes and coordinators both accept
// and open connections.
func usages(role Role) []x509.ExtKeyUsage {
	if role == Node || role == Coordinator {
		return []x509.ExtKeyUsage{x509.ExtKeyUsageServerAuth, x509.ExtKeyUsageClientAuth}
	}
	return []x509.ExtKeyUsage{x509.ExtKeyUsageClientAuth}
}

// usageNames spells the usages as OpenSSL and certificate authorities do.
var usageNames = map[x509.ExtKeyUsage]string{
	x509.ExtKeyUsageServerAuth: "serverAuth",
	x509.ExtKeyUsageClientAuth: "clientAuth",
}

// verifyChain verifies the first certificate of chain against the set's CAs. It returns the time
// at which that certificate or one of its issuers expires.
func (s *set) verifyChain(chain []*x509.Certificate, usage x509.ExtKeyUsage, now time.Time) (time.Time, error) {
	options := x509.VerifyOptions{
		Roots:         s.pool,
		Intermediates: x509.NewCertPool(),
		CurrentTime:   now,
		KeyUsages:     []x509.ExtKeyUsage{usage},
	}
	for _, c := range chain[1:] {
		options.Intermediates.AddCert(c)
	}

	verified, err := chain[0].Verify(options)
	if err != nil {
		return time.Time{}, explainInvalid(chain[0], err, usage, now)
	}

	// The certificate remains valid for as long as any path to a CA does.
	var expires time.Time
	for _, path := range verified {
		earliest := slices.MinFunc(path, func(a, b *x509.Certificate) int { return a.NotAfter.Compare(b.NotAfter) })
		if earliest.NotAfter.After(expires) {
			expires = earliest.NotAfter
		}
	}
	return expires, nil
}

// errUnknownCA means that ca.crt lacks the CA that has signed a certificate.
var errUnknownCA = errors.New("no CA in " + CAFile + " has signed the certificate")

// explainInvalid translates a verification error into terms that an operator can act on.
func explainInvalid(c *x509.Certificate, err error, usage x509.ExtKeyUsage, now time.Time) error {
	if dateErr := checkDates(c, now); dateErr != nil {
		return dateErr
	}

	var unknown x509.UnknownAuthorityError
	var invalid x509.CertificateInvalidError
	switch {
	case errors.As(err, &unknown):
		return fmt.Errorf("%w: it comes from %q", errUnknownCA, c.Issuer)
	case errors.As(err, &invalid) && invalid.Reason == x509.IncompatibleUsage:
		return fmt.Errorf("the certificate lacks the extended key usage %s: create it with serverAuth and clientAuth",
			usageNames[usage])
	}
	return err
}

// checkDates returns an error if a certificate is not valid yet or has expired.
func checkDates(c *x509.Certificate, now time.Time) error {
	switch {
	case now.Before(c.NotBefore):
		from := c.NotBefore.UTC().Format(time.RFC3339)
		return fmt.Errorf("the certificate of %s is valid only from %s on", c.Subject, from)
	case now.After(c.NotAfter):
		return fmt.Errorf("the certificate of %s expired at %s", c.Subject, c.NotAfter.UTC().Format(time.RFC3339))
	}
	return nil
}
