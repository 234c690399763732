package main

import (
	"os"
	"regexp"
	"slices"
	"strings"
	"testing"
)

func TestEnvironmentFiles(t *testing.T) {
	t.Setenv("HOLDFAST_CONFIG", writeConfig(t, "node: {id: n1, data-dir: /file, coordinators: 'a:1'}\n")+"\r")
	t.Setenv("HOLDFAST_MAX_CONNECTIONS", "")
	t.Setenv("HOLDFAST_INSECURE", `"true" `)
	t.Setenv("HOLDFAST_PARTITIONS", "8 # only coordinators read this")
	t.Setenv("AWS_SECRET_ACCESS_KEY", "\"a$B #c\"\r")

	for raw, want := range map[string]string{
		"/d": "/d", "/d\r": "/d", " /d \t": "/d", `"/d"`: "/d", "'/d' \r": "/d", `"/a #b "`: "/a #b ", "/a#b": "/a#b", "/o'neil": "/o'neil", "'/$A'": "/$A",
		"": "/file", `""`: "/file", "\r": "/file",
		"/d # data": "comment", `"/d" # data`: "comment", " # unset": "comment", `"/d`: "quote", `"`: "quote", `/d'`: "quote", `"a","b"`: "quote",
		"$HOME/d": "not expanded", `"/${A}"`: "not expanded", "/$(POD)": "not expanded",
	} {
		t.Setenv("HOLDFAST_DATA_DIR", raw)
		line, err := parseArgs(t, "node")
		if want[0] != '/' {
			for _, part := range []string{"HOLDFAST_DATA_DIR", want} {
				if err == nil || !strings.Contains(err.Error(), part) {
					t.Errorf("%q: got %v, want an error with %q", raw, err, part)
				}
			}
			continue
		}

		if err != nil {
			t.Errorf("%q: %v", raw, err)
			continue
		}
		if got := string(line.Node.DataDir); got != want {
			t.Errorf("%q: got the data directory %q, want %q", raw, got, want)
		}
		if !line.Node.Insecure {
			t.Errorf("%q: got --insecure=false, want true", raw)
		}
	}

	if got := os.Getenv("AWS_SECRET_ACCESS_KEY"); got != "a$B #c" {
		t.Errorf("got the secret %q, want it without its quotes", got)
	}
}

// Kubernetes sets such variables for each service, also for one named holdfast or holdfast-redis.
func TestNoFlagReadsKubernetesServiceVariables(t *testing.T) {
	t.Parallel()
	ofService := regexp.MustCompile(`_(SERVICE_HOST|SERVICE_PORT_.*|PORT|PORT_\d+_.*)$`)
	for _, name := range flagVariables(allCommands()) {
		if ofService.MatchString(name) {
			t.Errorf("a service would set %s: rename the flag, or give it no variable", name)
		}
	}
}

func TestServerChecksVariables(t *testing.T) {
	for _, test := range []struct{ variable, want string }{
		{"HOLDFAST_PARTITION=8", "rename it to HOLDFAST_PARTITIONS"},
		{"HOLDFAST_PARTITOINS=8", "rename it to HOLDFAST_PARTITIONS"},
		{"holdfast_min-in-sync=2", "rename it to HOLDFAST_MIN_IN_SYNC"},
		{"HOLDFAST_CONFGI=a", "rename it to HOLDFAST_CONFIG"},
		{"HOLDFAST_REPLICAS=5", "warning"},
		{"HOLDFAST_UID=1000", "warning"},
		{"HOLDFAST_HTTP_PORT=7070", "warning"},
		{"HOLDFAST_PARTITION=", ""},
		{"HOLDFAST_PARTITIONS=8", ""},
		{"HOLDFAST_ZONE=a", ""},
		{"HOLDFAST_CLUSTER=shop", ""},
		{"HOLDFAST_TOKEN=t", ""},
		{"HOLDFAST_FROM_PASSWORD=p", ""},
		{"HOLDFAST_ENCRYPTION_KEY_FILE=k", ""},
		{"HOLDFAST_PORT=tcp://10.0.0.1:7070", ""},
		{"HOLDFAST_PEERS_PORT_7071_TCP_ADDR=10.0.0.1", ""},
		{"HOLDFAST_SERVICE_HOST=10.0.0.1", ""},
		{"HOLDFAST_SERVICE_PORT_HTTP=7070", ""},
	} {
		t.Run(test.variable, func(t *testing.T) {
			name, value, _ := strings.Cut(test.variable, "=")
			t.Setenv(name, value)

			server := &terminal{args: strings.Fields("coordinator --id c1 --data-dir d --initial-cluster c1=a:1")}
			_, err := parseCommand(&commandLine{}, server)
			got := ""
			if err != nil {
				got = err.Error()
			} else if slices.Contains(server.unknownVariables, name) {
				got = "warning"
			}
			if !strings.Contains(got, test.want) || (got == "") != (test.want == "") {
				t.Errorf("got %q, want %q", got, test.want)
			}

			if _, err := parseArgs(t, "get", "k"); err != nil {
				t.Errorf("a client command fails: %v", err)
			}
		})
	}
}

// With the default, dev would delete the data when it stops.
func TestDevRefusesMisspelledVariable(t *testing.T) {
	t.Setenv("HOLDFAST_DATADIR", "data")

	_, err := parseArgs(t, "dev")
	if err == nil || !strings.Contains(err.Error(), "rename it to HOLDFAST_DATA_DIR") {
		t.Errorf("got %v, want the right name", err)
	}
}

// kong gives every flag a variable unless its tag says env:"-". A variable that is exported for one purpose must not
// change what another command does, as HOLDFAST_STALE once made every read stale.
func TestNoFlagHasVariableByAccident(t *testing.T) {
	t.Parallel()
	servers := append([]string{"dev"}, serverCommands...)
	intended := []string{
		"config", "server", "cluster", "cluster-name", "timeout", "certs-dir", "token-file", "encryption-key-file", "json", "verbose",
	}

	for _, command := range allCommands().Leaves(false) {
		if slices.Contains(servers, command.Path()) {
			continue
		}

		for _, flag := range slices.Concat(command.AllFlags(false)...) {
			if len(flag.Envs) > 0 && !slices.Contains(intended, flag.Name) {
				t.Errorf(`%s --%s reads %s: add env:"-" to its tag`, command.FullPath(), flag.Name, flag.Envs[0])
			}
		}
	}
}

func TestVariablesOfEarlierReleasesAreIgnored(t *testing.T) {
	t.Setenv("HOLDFAST_STALE", "true")

	line, err := parseArgs(t, "get", "k")
	if err != nil {
		t.Fatal(err)
	}
	if line.Get.Stale {
		t.Error("got a stale read, want HOLDFAST_STALE to have no effect")
	}
}

func FuzzParseVariable(f *testing.F) {
	f.Add(`"a" # b`)
	f.Fuzz(func(t *testing.T, raw string) {
		value, mistake := parseVariable(raw)
		if !strings.Contains(raw, value) {
			t.Errorf("%q: got the value %q, want a part of the input", raw, value)
		}

		got, other := parseVariable(raw + " \r")
		if got != value {
			t.Errorf("%q with a line end: got the value %q, want %q", raw, got, value)
		}
		if other != mistake {
			t.Errorf("%q with a line end: got the mistake %q, want %q", raw, other, mistake)
		}
	})
}
