// Package cli implements the commands of the holdfast binary with cobra. Start reading at Run, then
// serve.go.
//
// All commands follow the same conventions:
//
//   - Results go to standard output, as a table or as JSON. Everything else goes to standard error.
//   - A flag overrides its HOLDFAST_ variable, which overrides the configuration file.
//   - Errors carry their exit code; see exitWith and usagef.
//   - Help begins with an example.
package cli

import (
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/cmd/holdfast/config"
	"holdfast/cmd/holdfast/logwriter"
	"holdfast/stock"
)

// Exit codes of all commands; rootHelp explains them.
const (
	ExitOK          = 0
	ExitFailed      = 1
	ExitUsage       = 2
	ExitUnreachable = 3
	ExitCorrupt     = 4
	ExitBroken      = 98
	ExitThreshold   = 99
)

const rootHelp = `Holdfast sells limited stock to many buyers at once. It never oversells, and every acknowledged
order is on disk.

Every flag has an environment variable: --node-id is HOLDFAST_NODE_ID. The flag takes precedence.

Exit codes:

    0   success
    1   request refused, or a file, port or directory is unusable
    2   invalid flags, arguments, environment or configuration file
    3   node or cluster unreachable
    4   corrupt data, disk failure, or a failed check
    98  guarantee violated: a unit was oversold, or an order lost or duplicated
    99  benchmark threshold missed, or the cluster did not hold a rehearsal`

// Process holds the arguments, environment and standard streams of one invocation.
type Process struct {
	Args     []string  // without the program name
	Env      []string  // name=value
	In       io.Reader // may be nil, unless a file argument is "-"
	Out, Err io.Writer
}

// app is the state of one invocation.
type app struct {
	Process
	output   string
	settings map[string]config.Setting // by flag name
	started  bool                      // parsing succeeded and the command is running
	streams  []*logwriter.Writer       // buffers in front of Out and Err; serve only
}

// Run executes the command in p.Args and returns its exit code.
func Run(p Process) int {
	a := &app{Process: p}
	defer a.flushStreams()
	root := a.root()
	root.SetArgs(p.Args)
	root.SetOut(p.Out)
	root.SetErr(p.Err)
	cmd, err := root.ExecuteC()
	code := codeOf(err, a.started)
	if code == ExitUsage {
		a.note("holdfast: %v%s\nSee '%s --help'.", err, a.originHint(err), cmd.CommandPath())
	} else if err != nil {
		a.note("holdfast: %v", err)
	}
	return code
}

func (a *app) root() *cobra.Command {
	root := groupCommand("holdfast", "Sell limited stock without overselling", "  holdfast demo",
		a.serveCommand(), a.doctorCommand(), a.configCommand(), a.demoCommand(), a.benchCommand(), a.rehearseCommand(),
		a.orderCommand(), a.paymentsCommand(), a.queueCommand(), a.skuCommand(), a.promotionsCommand(), a.drawCommand(), a.userCommand(),
		a.topCommand(), a.explainCommand(), a.feedCommand(),
		a.clusterCommand(), a.walCommand(), a.keysCommand(), a.versionCommand(), a.completionCommand(), a.manCommand())
	root.Long = rootHelp
	root.SilenceErrors = true
	root.SilenceUsage = true
	root.PersistentPreRunE = a.prepare
	root.PersistentFlags().StringVarP(&a.output, "output", "o", "table", "output format: table or json")
	root.SetFlagErrorFunc(flagError)
	root.SetHelpTemplate(helpTemplate)
	root.SetUsageTemplate(usageTemplate)
	return root
}

// prepare runs after parsing and before every command.
func (a *app) prepare(cmd *cobra.Command, _ []string) error {
	if cmd.Name() == cobra.ShellCompRequestCmd {
		registerCompletions(cmd.Root())
		return nil // An invalid environment must not break shell completion.
	}
	if err := a.resolveSettings(cmd); err != nil {
		return exitWith(ExitUsage, err)
	}
	a.started = true
	return checkChoice("output", a.output)
}

// groupCommand returns a command that only holds subcommands.
func groupCommand(use, short, example string, subs ...*cobra.Command) *cobra.Command {
	cmd := &cobra.Command{Use: use, Short: short, Example: example, Args: cobra.ArbitraryArgs, RunE: group, Annotations: onlyGroups()}
	cmd.AddCommand(subs...)
	return cmd
}

// group reports a missing or unknown subcommand. Cobra would print help and exit with 0.
func group(cmd *cobra.Command, args []string) error {
	if len(args) > 0 {
		var names []string
		for _, sub := range cmd.Commands() {
			names = append(names, sub.Name())
		}
		return usagef("unknown command %q for %q%s", args[0], cmd.CommandPath(), config.Suggest(args[0], names))
	}
	if cmd.HasParent() {
		return usagef("%q requires a subcommand", cmd.CommandPath())
	}
	return cmd.Help()
}

// exactly requires the named positional arguments.
func exactly(names ...string) cobra.PositionalArgs {
	return func(_ *cobra.Command, args []string) error {
		switch {
		case len(args) < len(names):
			return usagef("%s is missing", names[len(args)])
		case len(args) > len(names):
			return usagef("unexpected argument %q", args[len(names)])
		}
		return nil
	}
}

// flagHints explain flags that users expect a command to have.
var flagHints = map[string]string{
	"holdfast sku update --stock": "the stock is not a setting; set it with 'holdfast sku count', or add units with 'holdfast sku adjust'",
	"holdfast sku import --stock": "the stock of each SKU comes from the file",
	"holdfast sku adjust --stock": "pass the change of the stock with --delta, or set it with 'holdfast sku count'",
	"holdfast sku count --stock":  "pass the counted units with --on-hand",
}

// flagHint explains why a command lacks a flag, or returns "".
func flagHint(command, flag string) string {
	for _, s := range stock.SKUSettings() {
		if command == "holdfast sku update" && s.Flag() == flag {
			return "the " + s.Name + " cannot be changed; create another SKU"
		}
	}
	return flagHints[command+" --"+flag]
}

var otherAddrFlag = map[string]string{"addr": "admin-addr", "admin-addr": "addr"}

// flagError adds a suggestion to an unknown flag and the expected type to an invalid value.
func flagError(cmd *cobra.Command, err error) error {
	if unknown, ok := errors.AsType[*pflag.NotExistError](err); ok {
		name := unknown.GetSpecifiedName()
		for _, sub := range cmd.Commands() {
			if sub.Name() == name {
				return fmt.Errorf("%w; did you mean '%s'?", err, sub.CommandPath())
			}
		}
		if hint := flagHint(cmd.CommandPath(), name); hint != "" {
			return fmt.Errorf("%w; %s", err, hint)
		}
		if other := otherAddrFlag[name]; other != "" && cmd.Flags().Lookup(other) != nil {
			return fmt.Errorf("%w; this command calls another listener, whose address is --%s", err, other)
		}
		if unknown.GetSpecifiedShortnames() != "" && strings.ContainsAny(name, "0123456789") {
			return fmt.Errorf("%w; a negative number must follow its flag, as in --delta -3", err)
		}
		var flags []string
		cmd.Flags().VisitAll(func(f *pflag.Flag) { flags = append(flags, "--"+f.Name) })
		return fmt.Errorf("%w%s", err, config.Suggest(name, flags))
	}
	if bad, ok := errors.AsType[*pflag.InvalidValueError](err); ok {
		return fmt.Errorf("--%s: %w", bad.GetFlag().Name, config.InvalidValue(bad.GetFlag(), bad.GetValue()))
	}
	return err
}

// walk visits cmd and all its descendants.
func walk(cmd *cobra.Command, visit func(*cobra.Command)) {
	visit(cmd)
	for _, sub := range cmd.Commands() {
		walk(sub, visit)
	}
}

// getenv returns the last value of a variable in env.
func getenv(env []string, name string) (value string) {
	for _, entry := range env {
		if v, ok := strings.CutPrefix(entry, name+"="); ok {
			value = v
		}
	}
	return value
}

type exitError struct {
	error
	code int
}

// Unwrap returns the cause.
func (e *exitError) Unwrap() error { return e.error }

func exitWith(code int, err error) error { return &exitError{err, code} }

func usagef(format string, args ...any) error {
	return exitWith(ExitUsage, fmt.Errorf(format, args...))
}

// codeOf returns the exit code for err. An error before the command started is a usage error.
func codeOf(err error, started bool) int {
	switch e, ok := errors.AsType[*exitError](err); {
	case err == nil:
		return ExitOK
	case ok:
		return e.code
	case !started:
		return ExitUsage
	}
	return ExitFailed
}
