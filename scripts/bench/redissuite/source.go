package main

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
)

// source is the upstream archive in one of Debian's source packages.
type source struct {
	name, release   string // the package's name, and Debian's release
	archive, sha256 string
	flags           []string // extra flags for the suite
}

var sources = map[string]source{
	"redis": {
		name: "redis", release: "bookworm", archive: "redis_7.0.15.orig.tar.gz",
		sha256: "4b1dc4ee6d622a09fff9c6777191209750fb5e5a725ef78ea012d6eef4c22982",
	},
	"valkey": {
		name: "valkey", release: "trixie", archive: "valkey_8.1.1+dfsg1.orig.tar.xz",
		sha256: "d9bbd82eecb82f359e649a0007ad3dc1b47cc15afa626348ca86b73c4ae2c7ee",
		flags:  []string{"--only", "/IFEQ"}, // Redis 7.0 has no IFEQ
	},
}

// unpack puts the sources into dir. It downloads the archive unless the directory cache has it.
func (s source) unpack(ctx context.Context, cache, dir string) error {
	path := filepath.Join(cache, s.archive)
	data, err := os.ReadFile(path)
	if errors.Is(err, fs.ErrNotExist) {
		if data, err = s.download(ctx, dir+"-apt"); err == nil {
			err = errors.Join(os.MkdirAll(cache, 0o755), os.WriteFile(path, data, 0o644))
		}
	}
	if err != nil {
		return err
	}
	if sum := fmt.Sprintf("%x", sha256.Sum256(data)); sum != s.sha256 {
		return fmt.Errorf("%s has the SHA-256 %s, want %s: remove the file", path, sum, s.sha256)
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	return run(exec.CommandContext(ctx, "tar", "-xf", path, "-C", dir, "--strip-components=1"))
}

// download returns the archive. apt-get keeps its lists in dir, so it needs no root and changes nothing else.
func (s source) download(ctx context.Context, dir string) ([]byte, error) {
	list := filepath.Join(dir, "sources.list")
	line := "deb-src [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian " + s.release + " main\n"
	if err := errors.Join(os.MkdirAll(filepath.Join(dir, "lists", "partial"), 0o755), os.WriteFile(list, []byte(line), 0o644)); err != nil {
		return nil, err
	}
	for _, args := range [][]string{{"update"}, {"source", "--download-only", s.name}} {
		cmd := exec.CommandContext(ctx, "apt-get", "-o", "Dir::Etc::SourceList="+list, "-o", "Dir::Etc::SourceParts=-",
			"-o", "Dir::State::Lists="+filepath.Join(dir, "lists"), "-o", "Dir::Cache="+dir)
		cmd.Dir = dir
		cmd.Args = append(cmd.Args, args...)
		if err := run(cmd); err != nil {
			return nil, err
		}
	}
	data, err := os.ReadFile(filepath.Join(dir, s.archive))
	if err != nil {
		return nil, fmt.Errorf("%s has another version of %s now; pin that one: %w", s.release, s.name, err)
	}
	return data, nil
}

func run(cmd *exec.Cmd) error {
	if out, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("%s: %w\n%s", cmd, err, out)
	}
	return nil
}
