package installtest

import (
	"archive/tar"
	"bytes"
	"cmp"
	"fmt"
	"io"
	"io/fs"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"

	v1 "github.com/google/go-containerregistry/pkg/v1"
	"github.com/google/go-containerregistry/pkg/v1/empty"
	"github.com/google/go-containerregistry/pkg/v1/mutate"
	"github.com/google/go-containerregistry/pkg/v1/tarball"
	"github.com/moby/buildkit/frontend/dockerfile/instructions"
	"github.com/moby/buildkit/frontend/dockerfile/parser"
	"github.com/moby/patternmatcher"
	"github.com/moby/patternmatcher/ignorefile"
)

// debianRoots is the file with the root certificates in Debian, and so in the image golang.
const debianRoots = "/etc/ssl/certs/ca-certificates.crt"

// buildImage builds the image of the Dockerfile in sources. An instruction that it does not know fails the test.
// The file roots stands in for the root certificates of the base image.
func buildImage(t *testing.T, sources, roots string) v1.Image {
	t.Helper()
	parsed, err := parser.Parse(strings.NewReader(readFile(t, sources, "Dockerfile")))
	check(t, err)
	stages, _, err := instructions.Parse(parsed.AST, nil)
	check(t, err)
	if len(stages) != 2 || stages[1].BaseName != "scratch" {
		t.Fatalf("got %d stages, want one that builds and one FROM scratch", len(stages))
	}

	built := runBuildStage(t, sources, stages[0])
	run(t, exec.Command("install", "-D", "-m", "644", roots, filepath.Join(built, debianRoots)))

	image := empty.Image
	config := v1.Config{ExposedPorts: map[string]struct{}{}, Volumes: map[string]struct{}{}}
	for _, command := range stages[1].Commands {
		switch c := command.(type) {
		case *instructions.CopyCommand:
			if c.From != stages[0].Name {
				t.Fatalf("%s: copies from the stage %q, want %q", c, c.From, stages[0].Name)
			}
			if len(c.SourcePaths) != 1 {
				t.Fatalf("%s: got %d sources, want 1", c, len(c.SourcePaths))
			}
			if c.Chmod != "" {
				t.Fatalf("%s: got --chmod=%s, want no --chmod", c, c.Chmod)
			}
			image, err = mutate.AppendLayers(image, newLayer(t, filepath.Join(built, c.SourcePaths[0]), c.DestPath, cmp.Or(c.Chown, "0:0")))
			check(t, err)
		case *instructions.EnvCommand:
			config.Env = appendVariables(config.Env, c)
		case *instructions.UserCommand:
			config.User = c.User
		case *instructions.WorkdirCommand:
			config.WorkingDir = c.Path
		case *instructions.ExposeCommand:
			for _, port := range c.Ports {
				config.ExposedPorts[port+"/tcp"] = struct{}{}
			}
		case *instructions.VolumeCommand:
			for _, path := range c.Volumes {
				config.Volumes[path] = struct{}{}
			}
		case *instructions.HealthCheckCommand:
			config.Healthcheck = &v1.HealthConfig{
				Test:        c.Health.Test,
				Interval:    c.Health.Interval,
				Timeout:     c.Health.Timeout,
				StartPeriod: c.Health.StartPeriod,
			}
		case *instructions.EntrypointCommand:
			config.Entrypoint = commandLine(c.ShellDependantCmdLine)
		case *instructions.CmdCommand:
			config.Cmd = commandLine(c.ShellDependantCmdLine)
		default:
			t.Fatalf("the test cannot build %s", command)
		}
	}

	image, err = mutate.Config(image, config)
	check(t, err)
	return image
}

// runBuildStage runs a stage in a directory, and returns it. This machine's Go stands in for the
// base image, so the stage's commands must write only to relative paths.
func runBuildStage(t *testing.T, sources string, stage instructions.Stage) (root string) {
	t.Helper()
	root = t.TempDir()
	dir := root
	env := os.Environ()

	for _, command := range stage.Commands {
		switch c := command.(type) {
		case *instructions.WorkdirCommand:
			dir = filepath.Join(root, c.Path)
		case *instructions.ArgCommand:
			for _, arg := range c.Args {
				env = append(env, arg.Key+"="+arg.ValueString())
			}
		case *instructions.EnvCommand:
			env = appendVariables(env, c)
		case *instructions.CopyCommand:
			for _, source := range c.SourcePaths {
				copyFromContext(t, sources, source, filepath.Join(dir, c.DestPath))
			}
		case *instructions.RunCommand:
			args := commandLine(c.ShellDependantCmdLine)
			cmd := exec.Command(args[0], args[1:]...)
			cmd.Dir = dir
			cmd.Env = env
			run(t, cmd)
		default:
			t.Fatalf("the test cannot build %s", command)
		}
	}
	return root
}

// copyFromContext copies what .dockerignore leaves of a source in the build's context.
func copyFromContext(t *testing.T, context, source, to string) {
	t.Helper()
	patterns, err := ignorefile.ReadAll(strings.NewReader(readFile(t, context, ".dockerignore")))
	check(t, err)
	ignore, err := patternmatcher.New(patterns)
	check(t, err)
	check(t, os.MkdirAll(to, 0o755))
	walk(t, filepath.Join(context, source), func(relative string, info fs.FileInfo) error {
		path := filepath.Join(source, relative)
		switch isIgnored, err := ignore.MatchesOrParentMatches(path); {
		case err != nil || isIgnored:
			return err
		case info.IsDir():
			return os.MkdirAll(filepath.Join(to, path), 0o755)
		}
		return os.WriteFile(filepath.Join(to, path), []byte(readFile(t, context, path)), info.Mode())
	})
}

// newLayer returns a layer that has a file or directory at the path to. owner is UID:GID.
func newLayer(t *testing.T, source, to, owner string) v1.Layer {
	t.Helper()
	uid, gid := parseOwner(t, owner)
	var content bytes.Buffer
	archive := tar.NewWriter(&content)

	walk(t, source, func(relative string, info fs.FileInfo) error {
		header := &tar.Header{Name: filepath.Join(".", to, relative), Mode: int64(info.Mode().Perm()), Uid: uid, Gid: gid}
		if info.IsDir() {
			header.Typeflag = tar.TypeDir
			if relative == "." {
				header.Mode = 0o755 // COPY creates its destination, and copies only the contents
			} else if info.Mode()&fs.ModeSticky != 0 {
				header.Mode |= syscall.S_ISVTX
			}
			return archive.WriteHeader(header)
		}

		header.Size = info.Size()
		check(t, archive.WriteHeader(header))
		_, err := io.WriteString(archive, readFile(t, source, relative))
		return err
	})
	check(t, archive.Close())

	layer, err := tarball.LayerFromOpener(func() (io.ReadCloser, error) { return io.NopCloser(bytes.NewReader(content.Bytes())), nil })
	check(t, err)
	return layer
}

// parseOwner accepts only numbers: the image has no /etc/passwd.
func parseOwner(t *testing.T, owner string) (uid, gid int) {
	t.Helper()
	if _, err := fmt.Sscanf(owner, "%d:%d", &uid, &gid); err != nil {
		t.Fatalf("got the user %q, want UID:GID", owner)
	}
	return uid, gid
}

func appendVariables(env []string, c *instructions.EnvCommand) []string {
	for _, v := range c.Env {
		env = append(env, v.Key+"="+v.Value)
	}
	return env
}

func commandLine(c instructions.ShellDependantCmdLine) []string {
	if c.PrependShell {
		return []string{"/bin/sh", "-c", strings.Join(c.CmdLine, " ")}
	}
	return c.CmdLine
}
