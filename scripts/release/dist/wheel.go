package main

import (
	"archive/zip"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"os"
	"path"
	"slices"
	"strings"

	"github.com/BurntSushi/toml"
)

// The wheel is written here, and not by Python's tools, so that a release depends only on the version of Go.
const pythonDir = "dataplane/client/python"

// wheelStem returns the name and the version with which the names of the wheel and of its metadata begin.
func (r release) wheelStem() string { return "holdfast_client-" + pythonVersion(r.version) }

// pythonVersion converts a semantic version to the form of PEP 440, such as 1.2.3-rc.1 to 1.2.3rc1.
func pythonVersion(version string) string {
	public, local, hasLocal := strings.Cut(version, "+")
	if number, prerelease, ok := strings.Cut(public, "-"); ok {
		public = number + strings.NewReplacer(".", "", "alpha", "a", "beta", "b").Replace(prerelease)
	}
	if hasLocal {
		return public + "+" + local
	}
	return public
}

// writeWheel writes the Python client as a wheel, with the release's version and time.
func (r release) writeWheel(w io.Writer) error {
	files, err := pythonSources()
	if err != nil {
		return err
	}

	info := r.wheelStem() + ".dist-info/"
	files[info+"WHEEL"] = []byte("Wheel-Version: 1.0\nGenerator: holdfast\nRoot-Is-Purelib: true\nTag: py3-none-any\n")
	if files[info+"METADATA"], err = r.wheelMetadata(); err != nil {
		return err
	}
	if files[info+"licenses/LICENSE"], err = os.ReadFile("LICENSE"); err != nil {
		return err
	}

	names := slices.Sorted(maps.Keys(files))
	var record []byte
	for _, name := range names {
		sum := sha256.Sum256(files[name])
		record = fmt.Appendf(record, "%s,sha256=%s,%d\n", name, base64.RawURLEncoding.EncodeToString(sum[:]), len(files[name]))
	}
	files[info+"RECORD"] = append(record, info+"RECORD,,\n"...)

	archive := zip.NewWriter(w)
	for _, name := range append(names, info+"RECORD") {
		header := &zip.FileHeader{Name: name, Method: zip.Deflate, Modified: r.time}
		header.SetMode(0o644)
		file, err := archive.CreateHeader(header)
		if err != nil {
			return err
		}
		if _, err := file.Write(files[name]); err != nil {
			return err
		}
	}
	return archive.Close()
}

// pythonSources returns the files of the package by their names in the wheel.
func pythonSources() (map[string][]byte, error) {
	project := os.DirFS(pythonDir)
	files := map[string][]byte{}
	err := fs.WalkDir(project, "holdfast", func(name string, _ fs.DirEntry, err error) error {
		if err == nil && (path.Ext(name) == ".py" || path.Base(name) == "py.typed") {
			files[name], err = fs.ReadFile(project, name)
		}
		return err
	})
	return files, err
}

func (r release) wheelMetadata() ([]byte, error) {
	var file struct {
		Project struct {
			Name, Description, License string
			RequiresPython             string `toml:"requires-python"`
			Dependencies               []string
		}
	}
	if _, err := toml.DecodeFile(pythonDir+"/pyproject.toml", &file); err != nil {
		return nil, err
	}

	p := file.Project
	text := fmt.Appendf(nil, "Metadata-Version: 2.4\nName: %s\nVersion: %s\nSummary: %s\n", p.Name, pythonVersion(r.version), p.Description)
	text = fmt.Appendf(text, "License-Expression: %s\nLicense-File: LICENSE\nRequires-Python: %s\n", p.License, p.RequiresPython)
	for _, dependency := range p.Dependencies {
		text = fmt.Appendf(text, "Requires-Dist: %s\n", dependency)
	}
	return text, nil
}
