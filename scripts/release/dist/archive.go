package main

import (
	"archive/tar"
	"compress/gzip"
	"errors"
	"io"
	"os"
	"path"
	"path/filepath"

	"github.com/goreleaser/nfpm/v2"
	"github.com/goreleaser/nfpm/v2/deb"
	"github.com/goreleaser/nfpm/v2/rpm"
)

// archived is a file in an archive.
type archived struct {
	source, dir string
	mode        int64
}

// writeArchive writes the build's tar.gz. Its files have no owner, time or mode of the builder's machine.
func (b build) writeArchive() error {
	files := []archived{
		{filepath.Join(b.dir, "holdfast"), ".", 0o755},
		{"LICENSE", ".", 0o644},
		{"scripts/deploy/proxy/haproxy.cfg", "proxy", 0o644},
		{"scripts/deploy/proxy/nginx.conf", "proxy", 0o644},
		{"scripts/deploy/monitoring/alerts.yml", "monitoring", 0o644},
		{"scripts/deploy/monitoring/dashboard.json", "monitoring", 0o644},
		{"scripts/deploy/monitoring/prometheus.yml", "monitoring", 0o644},
		{"cmd/holdfast/completion/holdfast.bash", "completion", 0o644},
		{"cmd/holdfast/completion/holdfast.fish", "completion", 0o644},
		{"cmd/holdfast/completion/holdfast.zsh", "completion", 0o644},
		{filepath.Join(b.dir, "THIRD-PARTY-LICENSES"), ".", 0o644},
	}
	if b.os == "linux" {
		for _, name := range []string{"holdfast-coordinator.service", "holdfast-node.service"} {
			files = append(files, archived{filepath.Join("scripts/deploy/systemd", name), "systemd", 0o644})
		}
	}
	return create(b.name()+".tar.gz", func(w io.Writer) error {
		compressed := gzip.NewWriter(w)
		archive := tar.NewWriter(compressed)
		for _, f := range files {
			content, err := os.ReadFile(f.source)
			if err != nil {
				return err
			}
			if err := b.addFile(archive, path.Join(b.name(), f.dir, filepath.Base(f.source)), f.mode, content); err != nil {
				return err
			}
		}
		return errors.Join(archive.Close(), compressed.Close())
	})
}

func (r release) addFile(archive *tar.Writer, name string, mode int64, content []byte) error {
	if err := archive.WriteHeader(&tar.Header{Name: name, Mode: mode, Size: int64(len(content)), ModTime: r.time}); err != nil {
		return err
	}
	_, err := archive.Write(content)
	return err
}

// writePackages writes the build's deb and rpm.
func (b build) writePackages() error {
	variables := map[string]string{"VERSION": b.version, "ARCH": b.arch, "BUILT": b.dir}
	for format, packager := range map[string]nfpm.Packager{"deb": deb.Default, "rpm": rpm.DefaultRPM} {
		config, err := nfpm.ParseFileWithEnvMapping("scripts/deploy/package/nfpm.yaml", func(name string) string { return variables[name] })
		if err != nil {
			return err
		}
		info, err := config.Get(format)
		if err != nil {
			return err
		}
		info.MTime = b.time
		if err := create(packager.ConventionalFileName(info), func(w io.Writer) error { return packager.Package(info, w) }); err != nil {
			return err
		}
	}
	return nil
}
