// Command dist builds the files of a release: archives, deb, rpm and npm packages, the wheel, the Helm chart, SBOMs and
// checksums. make dist runs it. Its output depends only on the sources, the commit's time and the version of Go.
package main

import (
	"bytes"
	"crypto/sha256"
	"errors"
	"flag"
	"fmt"
	"io"
	"log"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"time"
)

// The command runs in the repository's root, and replaces this directory.
const outputDir = "bin/dist"

// platform is a GOOS and a GOARCH.
type platform struct{ os, arch string }

var platforms = []platform{{"linux", "amd64"}, {"linux", "arm64"}, {"darwin", "arm64"}}

// release is what all files have in common.
type release struct {
	described string    // the output of version.sh, which the binary prints as its version
	version   string    // the semantic version in packages and in the names of files
	time      time.Time // the commit's time; every file in an archive or package has it
}

// build is a release's binary for one platform.
type build struct {
	release
	platform
	dir string // the directory with holdfast and THIRD-PARTY-LICENSES
}

func main() {
	root := flag.String("root", "../../..", "the repository's root")
	described := flag.String("version", "", "the version, as version.sh prints it")
	flag.Parse()
	log.SetFlags(0)
	if err := run(*root, *described); err != nil {
		log.Fatal("dist: ", err)
	}
}

func run(root, described string) error {
	if err := os.Chdir(root); err != nil {
		return err
	}
	r, err := newRelease(described)
	if err != nil {
		return err
	}
	if err := errors.Join(os.RemoveAll(outputDir), os.MkdirAll(outputDir, 0o755)); err != nil {
		return err
	}
	work, err := os.MkdirTemp("", "holdfast-dist")
	if err != nil {
		return err
	}
	defer os.RemoveAll(work)
	for _, p := range platforms {
		b := build{r, p, filepath.Join(work, p.os+"_"+p.arch)}
		steps := []func() error{b.compile, b.writeArchive, b.writeSBOM}
		if p.os == "linux" {
			steps = append(steps, b.writePackages)
		}
		for _, step := range steps {
			if err := step(); err != nil {
				return fmt.Errorf("%s/%s: %w", p.os, p.arch, err)
			}
		}
	}
	if err := create("holdfast-"+r.version+".tgz", r.writeChart); err != nil {
		return err
	}
	if err := create("holdfast_"+r.version+"_npm.tgz", r.writeNPMPackage); err != nil {
		return err
	}
	if err := create(r.wheelStem()+"-py3-none-any.whl", r.writeWheel); err != nil {
		return err
	}
	return create("SHA256SUMS", writeChecksums)
}

func newRelease(described string) (release, error) {
	out, err := output(nil, "git", "log", "-1", "--no-show-signature", "--format=%ct")
	if err != nil {
		return release{}, err
	}
	seconds, err := strconv.ParseInt(strings.TrimSpace(string(out)), 10, 64)
	if err != nil {
		return release{}, fmt.Errorf("time of the commit: %w", err)
	}
	committed := time.Unix(seconds, 0).UTC()
	version, err := semanticVersion(described)
	return release{described, version, committed}, err
}

// name returns the name of the build's archive, without an extension.
func (b build) name() string { return fmt.Sprintf("holdfast_%s_%s_%s", b.version, b.os, b.arch) }

// compile writes the binary and the licences of its parts to b.dir.
func (b build) compile() error {
	// The builder's own settings must not change the binary. Go ignores an empty GOFLAGS.
	env := []string{
		"GOOS=" + b.os, "GOARCH=" + b.arch, "CGO_ENABLED=0", "GOAMD64=v1", "GOARM64=v8.0",
		"GOWORK=off", "GOFLAGS=-buildvcs=false", "GOEXPERIMENT=", "GOFIPS140=off",
	}
	_, err := output(env, "go", "build", "-trimpath", "-ldflags", "-s -w -X main.version="+b.described, "-o",
		filepath.Join(b.dir, "holdfast"), "./cmd/holdfast")
	if err != nil {
		return err
	}
	licenses, err := output(env, "scripts/release/licenses.sh")
	if err != nil {
		return err
	}
	return os.WriteFile(filepath.Join(b.dir, "THIRD-PARTY-LICENSES"), licenses, 0o644)
}

// writeChecksums lists the output directory's files in the format of sha256sum.
func writeChecksums(w io.Writer) error {
	files, err := os.ReadDir(outputDir)
	if err != nil {
		return err
	}
	for _, file := range files {
		content, err := os.ReadFile(filepath.Join(outputDir, file.Name()))
		if err != nil {
			return err
		}
		if _, err := fmt.Fprintf(w, "%x  %s\n", sha256.Sum256(content), file.Name()); err != nil {
			return err
		}
	}
	return nil
}

// create adds a file to the output directory after write has succeeded, and prints its path.
func create(name string, write func(io.Writer) error) error {
	var content bytes.Buffer
	if err := write(&content); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	path := filepath.Join(outputDir, name)
	fmt.Println(path)
	return os.WriteFile(path, content.Bytes(), 0o644)
}

// output runs a command with more environment variables, and returns its standard output.
func output(env []string, name string, args ...string) ([]byte, error) {
	cmd := exec.Command(name, args...)
	cmd.Env = append(os.Environ(), env...)
	cmd.Stderr = os.Stderr
	out, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("%s: %w", cmd, err)
	}
	return out, nil
}
