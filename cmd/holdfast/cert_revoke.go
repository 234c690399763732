package main

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/coordinator"
	"github.com/holdfast-io/holdfast/transport/access"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// certSubject says whose certificates a command is about. Its text may also be the URI of a certificate.
type certSubject struct{ access.CertificateSubject }

// UnmarshalText implements encoding.TextUnmarshaler.
func (s *certSubject) UnmarshalText(text []byte) error {
	if identity, err := certs.ParseIdentity(string(text)); err == nil {
		text = []byte(identity.Subject())
	}
	return s.CertificateSubject.UnmarshalText(text)
}

type certRevokeCommand struct {
	adminFlags
	Subject certSubject `arg:"" help:"Whose certificates: ROLE/NAME, as in node/n3 or client/ci. Or the serial number of one certificate, as holdfast cert list shows it; a short one begins with 0x."`
}

// Run revokes the certificates.
func (c *certRevokeCommand) Run(ctx context.Context, t *terminal) error {
	result := fmt.Sprintf("All certificates of %s are revoked, also those created from now on.", c.Subject)
	if !strings.Contains(c.Subject.String(), "/") {
		result = fmt.Sprintf("The certificate %s is revoked.", c.Subject)
	}
	return c.changeAccess(ctx, t, "/v1/certificates/revoke", map[string]any{"subject": c.Subject},
		fmt.Sprintf("%s holdfast cert accept %s cancels that.", result, c.Subject))
}

type certAcceptCommand struct {
	adminFlags
	Subject certSubject `arg:"" help:"What holdfast cert revoke got."`
}

// Run cancels the revocation.
func (c *certAcceptCommand) Run(ctx context.Context, t *terminal) error {
	return c.changeAccess(ctx, t, "/v1/certificates/accept", map[string]any{"subject": c.Subject},
		fmt.Sprintf("Certificates of %s are accepted again.", c.Subject))
}

type certRevokedCommand struct{ serverFlags }

// Run lists the revocations.
func (c *certRevokedCommand) Run(ctx context.Context, t *terminal) error {
	var list struct {
		Revoked []coordinator.Revocation `json:"revoked"`
	}
	if err := c.getFromCoordinators(ctx, "/v1/certificates", &list); err != nil {
		return err
	}
	rows := table{{"CERTIFICATES OF", "REVOKED"}}
	for _, r := range list.Revoked {
		rows.add(r.Subject, time.UnixMilli(int64(r.RevokedAt)).UTC().Format(time.DateTime))
	}
	return c.printTable(t, list, rows)
}
