package main

import (
	"context"
	"crypto/sha1"
	"encoding/base64"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"

	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
)

const (
	user     = "ada"
	password = "a-long-example"
	email    = "ada@example.com"
)

// gitea keeps its sessions, its cache and its queues in database 0. An item is a session.
type gitea struct{ isInstalled bool }

const giteaSettings = `I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[server]
HTTP_ADDR = 127.0.0.1
HTTP_PORT = %[1]s
DISABLE_SSH = true
OFFLINE_MODE = true
[database]
DB_TYPE = sqlite3
SQLITE_TIMEOUT = 30000
[security]
INSTALL_LOCK = true
PASSWORD_HASH_ALGO = pbkdf2_v1
[cache]
ADAPTER = redis
HOST = %[2]s
[session]
PROVIDER = redis
PROVIDER_CONFIG = %[2]s
[queue]
TYPE = redis
CONN_STR = %[2]s
`

func (g *gitea) configure(ctx context.Context, dir, httpAddr, redisAddr string) ([]string, error) {
	file := filepath.Join(dir, "app.ini")
	if err := os.WriteFile(file, fmt.Appendf(nil, giteaSettings, portOf(httpAddr), "redis://"+redisAddr+"/0"), 0o600); err != nil {
		return nil, err
	}

	flags := []string{"--work-path", dir, "--config", file}
	if !g.isInstalled {
		for _, args := range [][]string{
			{"migrate"},
			{"admin", "user", "create", "--username", user, "--password", password, "--email", email, "--must-change-password=false"},
		} {
			if output, err := exec.CommandContext(ctx, "gitea", slices.Concat(flags, args)...).CombinedOutput(); err != nil {
				return nil, fmt.Errorf("%s: %w\n%s", args[0], err, output)
			}
		}
		g.isInstalled = true
	}
	return slices.Concat([]string{"gitea"}, flags, []string{"web"}), nil
}

func (*gitea) write(ctx context.Context, it *item) error {
	return it.send(ctx, http.MethodPost, "/user/login", "user_name="+user+"&password="+password, "/user/logout")
}

func (*gitea) read(ctx context.Context, it *item) error {
	return it.send(ctx, http.MethodGet, "/user/settings", "", email)
}

// oauth2Proxy keeps its sessions in database 1. An item is a session.
type oauth2Proxy struct{}

func (oauth2Proxy) configure(_ context.Context, dir, httpAddr, redisAddr string) ([]string, error) {
	file := filepath.Join(dir, "htpasswd")
	hash := sha1.Sum([]byte(password))
	err := os.WriteFile(file, []byte(user+":{SHA}"+base64.StdEncoding.EncodeToString(hash[:])), 0o600)
	return []string{
		"oauth2-proxy", "--http-address", httpAddr, "--upstream", "static://200", "--htpasswd-file", file,
		"--provider", "github", "--client-id", "unused", "--client-secret", "unused", "--email-domain", "*",
		"--cookie-secret", strings.Repeat("a", 32), "--cookie-secure=false",
		"--session-store-type", "redis", "--redis-connection-url", "redis://" + redisAddr + "/1",
	}, err
}

func (oauth2Proxy) write(ctx context.Context, it *item) error {
	return it.send(ctx, http.MethodPost, "/oauth2/sign_in", "username="+user+"&password="+password, "Authenticated")
}

func (oauth2Proxy) read(ctx context.Context, it *item) error {
	return it.send(ctx, http.MethodGet, "/oauth2/userinfo", "", user)
}

// seaweedFS keeps its directories and its small files in database 2. An item is a file.
type seaweedFS struct {
	portFlags []string // the master stores its address, so the ports stay the same
}

func (s *seaweedFS) configure(_ context.Context, dir, httpAddr, redisAddr string) ([]string, error) {
	if s.portFlags == nil {
		names := []string{"master.port", "master.port.grpc", "volume.port", "volume.port.grpc", "filer.port.grpc"}
		addresses, err := cluster.FreeAddresses(len(names))
		if err != nil {
			return nil, err
		}
		for i, name := range names {
			s.portFlags = append(s.portFlags, "-"+name+"="+portOf(addresses[i]))
		}
	}

	settings := fmt.Appendf(nil, "[redis2]\nenabled = true\naddress = %q\ndatabase = 2\n", redisAddr)
	err := os.WriteFile(filepath.Join(dir, "filer.toml"), settings, 0o600)
	return append([]string{
		"weed", "-config_dir=" + dir, "server", "-ip=127.0.0.1", "-dir=" + dir, "-master.volumeSizeLimitMB=8",
		"-volume.preStopSeconds=0", "-filer", "-filer.port=" + portOf(httpAddr), "-filer.saveToFilerLimit=100",
	}, s.portFlags...), err
}

func (*seaweedFS) write(ctx context.Context, it *item) error {
	return it.send(ctx, http.MethodPut, "/files/"+it.name, "text of "+it.name, it.name)
}

func (*seaweedFS) read(ctx context.Context, it *item) error {
	if err := it.send(ctx, http.MethodGet, "/files/"+it.name, "", "text of "+it.name); err != nil {
		return err
	}
	return it.send(ctx, http.MethodGet, "/files/?namePattern="+it.name+"*", "", "/files/"+it.name)
}
