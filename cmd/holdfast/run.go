package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"os/signal"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/alecthomas/kong"

	"github.com/holdfast-io/holdfast/cmd/internal/bundle"
	"github.com/holdfast-io/holdfast/cmd/internal/logging"
	"github.com/holdfast-io/holdfast/coordinator/datadir"
	"github.com/holdfast-io/holdfast/dataplane/client"
)

// run runs the command line and returns its exit code. The first SIGINT or SIGTERM stops the command, the
// second one kills the process.
func run(args []string, in io.Reader, out, errOut io.Writer) (code int) {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	go func() { // the goroutine exits when ctx is done
		<-ctx.Done()
		stop()
	}()
	return runCommand(ctx, &terminal{
		in: in, out: out, err: errOut, args: args,
		configDir: userConfigDir(), machineDir: bundle.MachineDir, acceptsConnections: acceptsConnections,
	}, nil)
}

// runCommand runs a command until it finishes or ctx is done, and returns the exit code. transport replaces the
// connections to servers without certificates; only tests set it.
func runCommand(ctx context.Context, t *terminal, transport http.RoundTripper) (code int) {
	defer func() {
		// kong continues after its Exit function returns, so that function panics.
		if r := recover(); r != nil {
			exited, ok := r.(exitCode)
			if !ok {
				panic(r)
			}
			code = int(exited)
		}
	}()
	parsed, err := parseCommand(&commandLine{}, t)
	if err != nil {
		fmt.Fprintf(t.err, "holdfast: %v%s\n", datadir.Explain(err), usageHint(err))
		return exitUsage
	}
	err = runParsed(ctx, t, parsed, transport)
	if err != nil && !errors.As(err, new(exitCode)) { // with an exitCode, the command has printed everything
		stderr := logging.NewWriter(t.err) // a blocked reader must not keep a server from exiting
		fmt.Fprintf(stderr, "holdfast: %v\n", datadir.Explain(err))
		stderr.Flush(time.Second)
	}
	return exitCodeOf(err)
}

// parseCommand fills line from the arguments, the environment and the configuration file.
func parseCommand(line *commandLine, t *terminal) (*kong.Context, error) {
	parser := newParser(line, t.out, t.err, onlyCommand(t.args))
	if err := cleanEnvironment(parser.Model.Node); err != nil {
		return nil, err
	}
	if err := checkOldName(withoutConfigFlag(t.args)); err != nil { // before kong, which would print the overview for --help
		return nil, err
	}
	parsed, err := parser.Parse(t.args)
	if err != nil {
		return nil, cmp.Or(checkOldRecover(withoutConfigFlag(t.args)), err)
	}
	ignored := ignoredFlags(parsed)
	if slices.Contains(serverCommands, parsed.Selected().Name) {
		t.ignoredFlags = ignored // after an upgrade, a server must start with the flags that it had before
		return parsed, nil
	}
	return parsed, errors.Join(ignored...)
}

// runParsed calls the Run method of the selected command. kong passes the arguments that the method asks for: the
// context, the terminal, and for a command with serverFlags a client.
func runParsed(ctx context.Context, t *terminal, parsed *kong.Context, transport http.RoundTripper) error {
	command := parsed.Selected().Target.Addr().Interface()
	var chosen target
	if flags, ok := command.(withCredentialFlags); ok && !isOffline(command) {
		var err error
		if chosen, err = applyTarget(ctx, t, parsed, flags.credentialOptions()); err != nil {
			return err
		}
		own, err := flags.credentialOptions().openCredentials(transport, chosen.identity)
		if err != nil {
			return usageError(err)
		}
		defer own.close()
		ctx = context.WithValue(ctx, credentialsKey{}, own)
	}
	if flags, ok := command.(withServerFlags); ok {
		server, err := flags.newClient(ctx)
		if err != nil {
			return err
		}
		defer server.Close()
		parsed.Bind(server)
	}
	parsed.BindTo(ctx, (*context.Context)(nil))
	return chosen.explain(parsed.Run(t))
}

// withCredentialFlags is a command that embeds credentialFlags.
type withCredentialFlags interface {
	credentialOptions() credentialFlags
}

// offlineCommand is a command with a flag that keeps it from asking any server. It then needs no choice of a cluster.
type offlineCommand interface{ isOffline() bool }

func isOffline(command any) bool {
	c, ok := command.(offlineCommand)
	return ok && c.isOffline()
}

// withServerFlags is a command that embeds serverFlags.
type withServerFlags interface {
	newClient(ctx context.Context) (*client.Client, error)
}

func newParser(line *commandLine, out, errOut io.Writer, options ...kong.Option) *kong.Kong {
	return kong.Must(line, append(options,
		kong.Name("holdfast"),
		kong.Description("A distributed key-value store. Every node serves every request."),
		kong.Writers(out, errOut),
		kong.Exit(func(code int) { panic(exitCode(code)) }),
		kong.ConfigureHelp(kong.HelpOptions{Compact: true, FlagsLast: true}),
		kong.Help(printHelp),
		kong.ValueFormatter(describeValue),
		groups,
		kong.DefaultEnvars("HOLDFAST"),
		kong.Vars{"version": versionText()},
		kong.TypeMapper(reflect.TypeFor[map[string]string](), kong.MapperFunc(decodePairs)),
		kong.TypeMapper(reflect.TypeFor[time.Duration](), kong.MapperFunc(decodeDuration)),
		kong.KindMapper(reflect.String, kong.MapperFunc(decodeRawString)),
	)...)
}

// onlyCommand leaves all other commands out of a parser if the arguments begin with a command. kong needs
// 25 ms to build all of them. Without the others, a whole command takes about 3 ms.
func onlyCommand(args []string) kong.Option {
	var others []string
	isNamed := false
	for field := range reflect.TypeFor[commandLine]().Fields() {
		if _, isCommand := field.Tag.Lookup("cmd"); !isCommand {
			continue
		}
		if len(args) > 0 && args[0] == strings.ToLower(wordBoundary.ReplaceAllString(field.Name, "$1-$2")) {
			isNamed = true
		} else {
			others = append(others, field.Name)
		}
	}
	if !isNamed {
		return kong.IgnoreFields()
	}
	return kong.IgnoreFields(`^commandLine\.(` + strings.Join(others, "|") + `)$`)
}

// wordBoundary finds the dashes of a command's name in the name of its field.
var wordBoundary = regexp.MustCompile(`([a-z])([A-Z])`)

// allCommands returns the model of the whole command line. The running parser may lack commands: see onlyCommand.
func allCommands() *kong.Node { return newParser(&commandLine{}, io.Discard, io.Discard).Model.Node }

// usageHint explains how to pass a prefix, or a key or a value that begins with a dash. It also names the successors
// of flags. It matches texts, because kong has one error type for all parse errors.
func usageHint(err error) string {
	var parse *kong.ParseError
	if !errors.As(err, &parse) || parse.Context.Selected() == nil {
		return ""
	}
	selected := parse.Context.Selected()
	takesPrefix := slices.ContainsFunc(selected.Flags, func(f *kong.Flag) bool { return f.Name == "prefix" })
	switch text := err.Error(); {
	case strings.HasPrefix(text, "unexpected argument") && takesPrefix && len(selected.Positional) == 0:
		return fmt.Sprintf("; a prefix needs its flag: %s --prefix PREFIX", selected.FullPath())
	case strings.HasPrefix(text, "unknown flag --cpu-seconds"):
		return "; it is now --cpu-profile, with a duration such as 10s"
	case strings.HasPrefix(text, "unknown flag") && len(selected.Positional) > 0:
		return fmt.Sprintf("; put arguments that begin with - after --: %s -- ...", selected.FullPath())
	}
	return ""
}

// decodeRawString takes a string from the command line byte for byte. kong's own decoder goes
// through JSON, which changes keys and values that are not UTF-8.
func decodeRawString(ctx *kong.DecodeContext, target reflect.Value) error {
	token, err := ctx.Scan.PopValue("string")
	if err != nil {
		return err
	}
	text := token.String()
	if ctx.Value.IsSlice() {
		text = strings.TrimSpace(text) // "a:1, b:2"
	}
	target.SetString(text)
	return nil
}
