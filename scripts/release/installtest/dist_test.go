package installtest

import (
	"debug/buildinfo"
	"debug/elf"
	"debug/macho"
	"encoding/json"
	"fmt"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

// The second build runs later, on a copy of the sources with other times and modes, and with another
// host name, time zone and umask. It shares Go's build cache, whose keys do not depend on the directory.
func TestDistIsReproducible(t *testing.T) {
	t.Parallel()
	other := filepath.Join(t.TempDir(), "elsewhere")
	run(t, exec.Command("unshare", append([]string{"--uts"}, shell(`
		hostname elsewhere
		umask 077
		git clone --quiet --no-checkout "$1" "$2"
		cd "$1"
		git -C "$2" reset --quiet "$(git rev-parse HEAD)"
		git ls-files -z --cached --others --exclude-standard | tar -c --null --ignore-failed-read -T - | tar -x --touch --no-same-permissions -C "$2"
		TZ=Asia/Tokyo make -C "$2" dist`, repository, other).Args...)...))
	got := readFile(t, other, "bin/dist/SHA256SUMS")
	want := readFile(t, repository, "bin/dist/SHA256SUMS")
	if got != want {
		t.Errorf("the second build has\n%s\nthe first has\n%s", got, want)
	}
}

func TestChecksumsCoverAllFiles(t *testing.T) {
	t.Parallel()
	dir := filepath.Join(repository, "bin/dist")
	checked := run(t, shell(`cd "$1"; sha256sum -c --strict SHA256SUMS | wc -l`, dir))
	all := run(t, shell(`ls "$1" | grep -vc SHA256SUMS`, dir))
	if checked != "13" || all != "13" {
		t.Errorf("got %s checksums for %s files, want 13: three archives, three SBOMs, six packages, the chart", checked, all)
	}
}

// Each archive has a static binary for its platform. The SBOM and the licences name all its modules.
func TestArchives(t *testing.T) {
	t.Parallel()
	for _, platform := range []string{"linux_amd64", "linux_arm64", "darwin_arm64"} {
		dir := t.TempDir()
		run(t, exec.Command("tar", "-xzf", distFile(t, "*_"+platform+".tar.gz"), "--strip-components=1", "-C", dir))
		binary := filepath.Join(dir, "holdfast")
		if got := platformOf(t, binary); got != platform {
			t.Errorf("%s: got a binary for %s", platform, got)
		}

		var sbom struct{ Components []struct{ PURL string } }
		check(t, json.Unmarshal([]byte(readFile(t, distFile(t, "*_"+platform+".cdx.json"))), &sbom))
		info, err := buildinfo.ReadFile(binary)
		check(t, err)
		licenses := readFile(t, dir, "THIRD-PARTY-LICENSES")
		if !strings.Contains(licenses, readFile(t, repository, "coordinator/ops/console/page/vendor/LICENSES.txt")) {
			t.Errorf("%s: the console's licences are missing", platform)
		}

		components := []string{"pkg:golang/std@" + info.GoVersion, "pkg:npm/uplot@", "pkg:npm/htm@", "pkg:npm/preact@"}
		for _, module := range info.Deps {
			components = append(components, "pkg:golang/"+module.Path+"@"+module.Version)
			if !strings.Contains(licenses, "= "+module.Path+"@"+module.Version+"/") {
				t.Errorf("%s: the licence of %s is missing", platform, module.Path)
			}
		}
		for _, want := range components {
			if !slices.ContainsFunc(sbom.Components, func(c struct{ PURL string }) bool { return strings.HasPrefix(c.PURL, want) }) {
				t.Errorf("%s: the SBOM lacks %s", platform, want)
			}
		}
	}
}

// platformOf returns GOOS_GOARCH by a binary's file format. A binary for Linux must be static.
func platformOf(t *testing.T, binary string) string {
	t.Helper()
	if file, err := macho.Open(binary); err == nil {
		defer file.Close()
		return "darwin_" + strings.ToLower(strings.TrimPrefix(file.Cpu.String(), "Cpu"))
	}
	file, err := elf.Open(binary)
	check(t, err)
	defer file.Close()
	if slices.ContainsFunc(file.Progs, func(p *elf.Prog) bool { return p.Type == elf.PT_INTERP || p.Type == elf.PT_DYNAMIC }) {
		t.Errorf("the binary for %v is linked dynamically", file.Machine)
	}
	return "linux_" + map[elf.Machine]string{elf.EM_X86_64: "amd64", elf.EM_AARCH64: "arm64"}[file.Machine]
}

// The packages of both architectures have the archive's binary. All have the alerts, the dashboard and the completions.
func TestPackageContents(t *testing.T) {
	t.Parallel()
	const countExtras = ` | grep -cE '/(alerts.yml|dashboard.json|completions/holdfast|_holdfast|holdfast.(bash|fish|zsh))$'`
	for arch, rpmArch := range map[string]string{"amd64": "x86_64", "arm64": "aarch64"} {
		deb := distFile(t, "*_"+arch+".deb")
		rpm := distFile(t, "*."+rpmArch+".rpm")
		archive := distFile(t, "*_linux_"+arch+".tar.gz")
		sum := run(t, shell(`tar -xzOf "$1" --wildcards '*/holdfast' | sha256sum | cut -c -64`, archive))

		for _, c := range []struct{ script, want string }{
			{`dpkg-deb --field "$1" Architecture`, arch},
			{`dpkg-deb --fsys-tarfile "$1" | tar -xO ./usr/bin/holdfast | sha256sum`, sum},
			{`rpm --checksig "$2"`, "digests OK"},
			{`rpm -qp --qf '%{NAME} %{ARCH} %{LICENSE}' "$2"`, fmt.Sprintf("holdfast %s Apache-2.0", rpmArch)},
			{`rpm -qp --qf '[%{FILENAMES} %{FILEMODES:perms} %{FILEUSERNAME} %{FILEDIGESTS}\n]' "$2"`, "/usr/bin/holdfast -rwxr-xr-x root " + sum},
			{`dpkg-deb --contents "$1"` + countExtras, "5"},
			{`rpm -qlp "$2"` + countExtras, "5"},
			{`tar -tzf "$3"` + countExtras, "5"},
		} {
			if got := run(t, shell(c.script, deb, rpm, archive)); !strings.Contains(got, c.want) {
				t.Errorf("%s: %s: got %q, want %q", arch, c.script, got, c.want)
			}
		}
	}
}
