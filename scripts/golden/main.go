// Command golden writes the golden files of a release, and checks that this build reads those of all releases.
// make release calls write, and make ci calls check. Each release has one archive in testdata, which never changes.
// Package dataplane/simulation/golden describes its logs and messages, directories.go its data directories,
// backup.go its backup, and upgraded.go what becomes of directories that are too old for this build.
package main

import (
	"archive/zip"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/holdfast-io/holdfast/dataplane/simulation/golden"
	"github.com/holdfast-io/holdfast/partition"
	"github.com/holdfast-io/holdfast/scripts/internal/cli"
	"github.com/holdfast-io/holdfast/scripts/internal/cluster"
	"github.com/holdfast-io/holdfast/scripts/internal/overlay"
)

// archives has the files of all releases. The path begins at the top of the repository.
const archives = "scripts/golden/testdata"

func main() {
	cli.Main("Write and check the files that each release leaves for later builds. Run it at the top of the repository.", &struct {
		Check checkCommand `cmd:"" default:"1" help:"Read the files of all releases, and new ones with a build of the next cluster version."`
		Write writeCommand `cmd:"" help:"Write the files of a release with bin/holdfast."`
	}{})
}

type writeCommand struct {
	Version string `arg:"" help:"The release, such as 0.2.0."`
}

// Run writes the archive of a release, and checks it.
func (c *writeCommand) Run(ctx context.Context) error {
	path := filepath.Join(archives, c.Version+".zip")
	first := partition.LatestClusterVersion.Mark().Release
	if _, err := os.Stat(filepath.Join(archives, first+".zip")); err != nil && c.Version != first {
		return fmt.Errorf("cluster version %d says that it begins with release %s, "+
			"which is not released: release that, or change the name in partition/cluster_version.go",
			partition.LatestClusterVersion, first)
	}
	if _, err := os.Stat(path); err == nil {
		return fmt.Errorf("%s exists, and the files of a release never change", path)
	}
	binary, err := cluster.Binary()
	if err != nil {
		return err
	}
	return cli.InDirectory("", false, func(dir string) error {
		archive, err := writeArchive(ctx, binary, dir)
		if err == nil {
			err = checkArchive(ctx, binary, dir, archive, "" /* upgraded */)
		}
		if err != nil {
			return err
		}
		fmt.Printf("%s: %d KiB\n", path, len(archive)>>10)
		return errors.Join(os.MkdirAll(archives, 0o755), os.WriteFile(path, archive, 0o644))
	})
}

type checkCommand struct{}

// Run checks the archives of all releases, if there are any, and one of this build.
func (checkCommand) Run(ctx context.Context) error {
	binary, errBinary := cluster.Binary()
	paths, errPaths := filepath.Glob(filepath.Join(archives, "*.zip"))
	if err := errors.Join(errBinary, errPaths); err != nil {
		return err
	}
	return cli.InDirectory("", false, func(dir string) error {
		for _, path := range paths {
			archive, err := os.ReadFile(path)
			if err == nil {
				err = checkArchive(ctx, binary, dir, archive, upgradedPath(path))
			}
			if err != nil {
				return fmt.Errorf("%s: %w\nA change of a format or of an effect needs a new cluster version: see docs/internals/releases.md", path, err)
			}
			fmt.Println("this build reads", path)
		}
		next := filepath.Join(dir, "holdfast-next")
		if err := overlay.Build(ctx, dir, nil, "./cmd/holdfast", next, "-tags=nextclusterversion"); err != nil {
			return err
		}
		archive, err := writeArchive(ctx, binary, dir)
		if err == nil {
			err = checkArchive(ctx, next, dir, archive, "" /* upgraded */)
		}
		if err == nil {
			fmt.Println("a build of the next cluster version reads the files of this build")
		}
		return err
	})
}

// The parts of an archive.
const (
	logsFile      = "logs.json"
	responsesFile = "responses.json"
	dataDir       = "data"
)

// writeArchive returns the files of a binary. It works below dir.
func writeArchive(ctx context.Context, binary, dir string) ([]byte, error) {
	dir, err := os.MkdirTemp(dir, "write-")
	if err != nil {
		return nil, err
	}
	content := filepath.Join(dir, "content")
	responses, err := writeDirectories(ctx, cluster.Options{Binary: binary, Dir: dir, Data: filepath.Join(content, dataDir)})
	if err != nil {
		return nil, fmt.Errorf("write data directories: %w", err)
	}
	logs, err := golden.Record(golden.Schedules, dir)
	if err != nil {
		return nil, fmt.Errorf("record logs: %w", err)
	}
	if err := errors.Join(writeJSON(filepath.Join(content, responsesFile), responses), writeJSON(filepath.Join(content, logsFile), logs)); err != nil {
		return nil, err
	}
	return compress(content)
}

func compress(dir string) ([]byte, error) {
	var archive bytes.Buffer
	w := zip.NewWriter(&archive)
	err := errors.Join(w.AddFS(os.DirFS(dir)), w.Close())
	return archive.Bytes(), err
}

// checkArchive checks the logs with this tool's packages, and the directories with a binary. It works below dir.
// Directories from before 0.4.0 must be rejected, and those in the file upgraded then take their place.
func checkArchive(ctx context.Context, binary, dir string, archive []byte, upgraded string) error {
	dir, errDir := os.MkdirTemp(dir, "check-")
	r, errZip := zip.NewReader(bytes.NewReader(archive), int64(len(archive)))
	if err := errors.Join(errDir, errZip); err != nil {
		return err
	}
	var logs golden.Logs
	var responses responses
	if err := errors.Join(os.CopyFS(dir, r), readJSON(filepath.Join(dir, logsFile), &logs),
		readJSON(filepath.Join(dir, responsesFile), &responses)); err != nil {
		return err
	}
	if err := logs.Check(dir); err != nil {
		return err
	}

	o := cluster.Options{Binary: binary, Dir: dir, Data: filepath.Join(dir, dataDir)}
	if storedVersion(o.Data) < oldestOpened {
		if err := checkRejection(ctx, o); err != nil {
			return err
		}
		if err := extract(upgraded, o.Data); err != nil {
			return err
		}
		responses.BackupRequests = nil // an old binary cannot back up a cluster of a higher cluster version
	}

	// The data must be whole both at its own cluster version, and after a restart at the newest one.
	raised := cluster.Options{Binary: binary, Dir: filepath.Join(dir, "raise"), Data: filepath.Join(dir, "raised")}
	if err := os.CopyFS(raised.Data, os.DirFS(o.Data)); err != nil {
		return err
	}
	if err := checkDirectories(ctx, o, &responses); err != nil {
		return err
	}
	if err := withCluster(ctx, raised, finishUpgrade); err != nil {
		return err
	}
	raised.Dir = filepath.Join(dir, "restart") // each cluster creates its own certificates
	responses.BackupRequests = nil
	if err := checkDirectories(ctx, raised, &responses); err != nil {
		return fmt.Errorf("after holdfast upgrade finish: %w", err)
	}
	return nil
}

func writeJSON(path string, v any) error {
	b, err := json.Marshal(v)
	if err != nil {
		return err
	}
	return os.WriteFile(path, b, 0o644)
}

func readJSON(path string, into any) error {
	b, err := os.ReadFile(path)
	if err != nil {
		return err
	}
	return json.Unmarshal(b, into)
}
