package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"github.com/holdfast-io/holdfast/dataplane/client"
	"github.com/holdfast-io/holdfast/transport/certs"
)

// user has the credentials for requests for keys. Without certificates, it is zero.
type user struct {
	caDir   string       // a directory that has only ca.crt
	servers *certs.Store // this store checks the servers' certificates
	token   string
}

func (u *user) close() {
	if u.servers != nil {
		u.servers.Close()
	}
}

func (u *user) config(servers ...string) client.Config {
	c := client.Config{Servers: servers, Certificates: u.servers, Timeout: patience}
	if u.token != "" {
		c.Token = client.NewToken(u.token)
	}
	return c
}

// credentials returns the variables for a command: the token for keys, and the certificate of the admin for
// the cluster.
func (d *demo) credentials(command string) []string {
	switch {
	case !d.Secure:
		return nil
	case slices.Contains([]string{"get", "put"}, command):
		return []string{"HOLDFAST_CERTS_DIR=" + d.user.caDir, "HOLDFAST_TOKEN=" + d.user.token}
	}
	return []string{"HOLDFAST_CERTS_DIR=" + d.cluster.ClientCerts}
}

// createUser creates a role and a token, which all later requests for keys use.
func (d *demo) createUser(ctx context.Context) (err error) {
	d.title("All connections use TLS. The admin gives an application a token for the keys that it needs.")
	for _, args := range [][]string{
		{"role", "set", "app", "--grant", "read,write:user:", "--grant", "read,write:load:"}, {"token", "create", "--role", "app"},
	} {
		quote("$ holdfast " + strings.Join(args, " "))
		if d.user.token, err = d.output(ctx, args...); err != nil {
			return err
		}
	}
	d.user.caDir = filepath.Join(d.cluster.Options.Dir, "certs", "user")
	caCerts, err := os.ReadFile(filepath.Join(d.cluster.ClientCerts, certs.CAFile))
	if err == nil {
		err = os.MkdirAll(d.user.caDir, 0o700)
	}
	if err == nil {
		err = os.WriteFile(filepath.Join(d.user.caDir, certs.CAFile), caCerts, 0o600)
	}
	if err == nil {
		d.user.servers, err = certs.Open(certs.Config{Dir: d.user.caDir, Role: certs.Client})
	}
	if err != nil {
		return err
	}
	return d.showDenial(ctx, "order:1")
}

// showDenial reads a key that the application may not read, and prints the reason.
func (d *demo) showDenial(ctx context.Context, key string) error {
	c, err := client.New(d.user.config(d.cluster.HTTPAddresses()...))
	if err != nil {
		return err
	}
	defer c.Close()
	var denial *client.Error
	if _, err = c.Get(ctx, key); !errors.As(err, &denial) || (denial.Status != 401 && denial.Status != 403) {
		return fmt.Errorf("get %s: got %w, want a denial", key, err)
	}
	quote(fmt.Sprintf("get %s: %d: %s", key, denial.Status, denial.Detail))
	return nil
}

// revokeToken revokes the token.
func (d *demo) revokeToken(ctx context.Context) error {
	d.title("The token is revoked.")
	began := time.Now()
	if _, err := d.output(ctx, "token", "revoke", strings.Split(d.user.token, "_")[1]); err != nil {
		return err
	}
	say("All nodes knew it after %d ms.", time.Since(began).Milliseconds())
	return d.showDenial(ctx, "user:0042")
}

// output runs a command as the admin, and returns what it prints.
func (d *demo) output(ctx context.Context, args ...string) (string, error) {
	command := exec.CommandContext(ctx, d.cluster.Options.Binary, append(args, "--timeout", patience.String(), "--server", d.running()[0].HTTP)...)
	command.Env = append(os.Environ(), d.credentials(args[0])...)
	var errOut strings.Builder
	command.Stderr = &errOut
	out, err := command.Output()
	if err != nil {
		return "", fmt.Errorf("holdfast %s: %w: %s", strings.Join(args, " "), err, &errOut)
	}
	return strings.TrimSpace(string(out)), nil
}
