package main

import (
	"fmt"
	"io"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"time"

	cdx "github.com/CycloneDX/cyclonedx-go"
	"github.com/CycloneDX/cyclonedx-gomod/pkg/generate/bin"
	"github.com/rs/zerolog"
)

// vendoredLicenses names the origin of each vendored file of the console.
const vendoredLicenses = "coordinator/ops/console/page/vendor/LICENSES.txt"

var npmPackage = regexp.MustCompile(`npm package ([a-z0-9-]+) (\d+\.\d+\.\d+)`)

// writeSBOM writes the build's bill of materials: the modules that the binary itself lists, Go's
// standard library, and the console's libraries.
func (b build) writeSBOM() error {
	generator, err := bin.NewGenerator(filepath.Join(b.dir, "holdfast"), bin.WithLogger(zerolog.Nop()),
		bin.WithIncludeStdlib(true), bin.WithVersionOverride("v"+b.version),
		bin.WithShortPURLS(true)) // a long one names the builder's platform
	if err != nil {
		return err
	}
	bom, err := generator.Generate()
	if err != nil {
		return err
	}
	bom.Metadata.Timestamp = b.time.Format(time.RFC3339)
	if err := addVendored(bom); err != nil {
		return err
	}
	return create(b.name()+".cdx.json", func(w io.Writer) error {
		return cdx.NewBOMEncoder(w, cdx.BOMFileFormatJSON).SetPretty(true).Encode(bom)
	})
}

// addVendored adds the console's libraries as dependencies of the binary.
func addVendored(bom *cdx.BOM) error {
	text, err := os.ReadFile(vendoredLicenses)
	if err != nil {
		return err
	}
	packages := npmPackage.FindAllStringSubmatch(string(text), -1)
	if packages == nil {
		return fmt.Errorf("%s names no library: want the words \"npm package NAME VERSION\"", vendoredLicenses)
	}
	binary := slices.IndexFunc(*bom.Dependencies, func(d cdx.Dependency) bool { return d.Ref == bom.Metadata.Component.BOMRef })
	dependencies := (*bom.Dependencies)[binary].Dependencies
	for _, p := range packages {
		url := fmt.Sprintf("pkg:npm/%s@%s", p[1], p[2])
		*bom.Components = append(*bom.Components, cdx.Component{BOMRef: url, Type: cdx.ComponentTypeLibrary, Name: p[1], Version: p[2], PackageURL: url})
		*dependencies = append(*dependencies, url)
	}
	return nil
}
