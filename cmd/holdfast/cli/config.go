package cli

import (
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"os/signal"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"holdfast/cmd/holdfast/config"
	"holdfast/cmd/holdfast/doctor"
	"holdfast/cmd/holdfast/node"
	"holdfast/storage"
)

const configFlag = "config"

// pathSettings are the settings of a node that name a file or a directory.
var pathSettings = []string{
	"data-dir", "api-keys", "tls-cert", "tls-key", "peer-cert", "peer-key", "peer-ca", "join-token-file", "audit-log",
}

// resolveSettings fills the flags of cmd from the environment and the configuration file.
func (a *app) resolveSettings(cmd *cobra.Command) (err error) {
	if err := checkVariables(cmd.Root(), a.Env); err != nil {
		return err
	}
	var file map[string]config.Setting
	if path := a.configFile(cmd); path != "" {
		file, err = config.Read(path, newNodeOptions().flags)
		if err != nil {
			return err
		}
		config.AnchorPaths(path, file, pathSettings)
	}
	a.settings, err = config.Resolve(cmd.Flags(), a.Env, file)
	return err
}

// configFile returns the path of the configuration file of cmd, or "".
func (a *app) configFile(cmd *cobra.Command) string {
	switch flag := cmd.Flags().Lookup(configFlag); {
	case flag == nil:
		return ""
	case flag.Changed:
		return flag.Value.String()
	}
	return getenv(a.Env, config.Variable(configFlag))
}

// serviceVariable matches the variables that Kubernetes sets in every pod for a Service named
// holdfast*. The value matters: HOLDFAST_PORT=tcp://10.96.0.1:8080 matches, while
// HOLDFAST_PORT=8080 is a misspelled setting.
var serviceVariable = regexp.MustCompile(`^HOLDFAST(_[A-Z0-9_]+)?` +
	`(_SERVICE_HOST=[0-9a-f.:]+|_SERVICE_PORT(_[A-Z0-9_]+)?=\d+|_PORT(_\d+_(TCP|UDP|SCTP))?=(tcp|udp|sctp)://.+|` +
	`_PORT_\d+_(TCP|UDP|SCTP)_(PROTO=(tcp|udp|sctp)|PORT=\d+|ADDR=[0-9a-f.:]+))$`)

// checkVariables rejects HOLDFAST_ variables that no command uses, so that typos are noticed.
func checkVariables(root *cobra.Command, env []string) error {
	known := knownVariables(root)
	for _, entry := range env {
		name, _, _ := strings.Cut(entry, "=")
		if strings.HasPrefix(name, config.Prefix) && !slices.Contains(known, name) && !serviceVariable.MatchString(entry) {
			return fmt.Errorf("unknown environment variable %s%s", name, config.Suggest(name, known))
		}
	}
	return nil
}

func knownVariables(root *cobra.Command) []string {
	known := []string{keyVariable}
	walk(root, func(cmd *cobra.Command) {
		cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
			if f.Name != "help" && f.Name != helpAllFlag {
				known = append(known, config.Variable(f.Name))
			}
		})
	})
	return known
}

var flagInMessage = regexp.MustCompile(`--[a-z][a-z-]+`)

// originHint names the file or variable that set the first flag mentioned in err.
func (a *app) originHint(err error) string {
	flag := flagInMessage.FindString(err.Error())
	from := a.settings[strings.TrimPrefix(flag, "--")].Origin
	if from.Kind != config.File && from.Kind != config.Environment {
		return ""
	}
	return fmt.Sprintf(" (%s is from %s)", flag, from)
}

func (a *app) configCommand() *cobra.Command {
	return groupCommand("config", "Show or validate a node's settings",
		"  holdfast config show --origin --config holdfast.yaml", a.configShowCommand(), a.configCheckCommand())
}

func (a *app) configShowCommand() *cobra.Command {
	o := newNodeOptions()
	var withOrigin bool
	cmd := &cobra.Command{
		Use: "show", Short: "Show the effective settings", Args: exactly(),
		Example: `  holdfast config show --origin --config holdfast.yaml
  holdfast config show -o json > holdfast.yaml`,
		Long: `Show the settings that 'holdfast serve' would use with the same flags, environment and file.
Passwords are redacted. The output of -o json without --origin is a valid configuration file.`,
		RunE: func(*cobra.Command, []string) error { return a.showSettings(o.flags, withOrigin) },
	}
	cmd.Flags().BoolVar(&withOrigin, "origin", false, "show the source of each value: flag, environment, file or default")
	return o.attach(cmd)
}

type settingJSON struct {
	Value  any           `json:"value"`
	Origin config.Origin `json:"origin"`
}

func (a *app) showSettings(settings *pflag.FlagSet, withOrigin bool) error {
	values := make(map[string]any)
	t := newTable("SETTING", "VALUE")
	if withOrigin {
		t.head = append(t.head, "ORIGIN")
	}
	settings.VisitAll(func(f *pflag.Flag) {
		text := f.Value.String()
		mayHavePassword := strings.Contains(text, "://") && strings.Contains(text, "@")
		if f.Name == "sink" || mayHavePassword {
			text = storage.RedactSink(text)
		}
		if storage.Redacted(text) && a.output == "json" {
			a.note("holdfast: warning: the password in %s is redacted; restore it before using this output", f.Name)
		}
		var value any = text
		if kind := f.Value.Type(); kind != "string" && kind != "duration" {
			value = json.RawMessage(text) // a number or boolean
		}
		if from := a.settings[f.Name].Origin; withOrigin {
			values[f.Name] = settingJSON{value, from}
			t.add(f.Name, text, from)
		} else {
			values[f.Name] = value
			t.add(f.Name, text)
		}
	})
	return a.print(values, t)
}

func (a *app) configCheckCommand() *cobra.Command {
	o := newNodeOptions()
	return o.attach(&cobra.Command{
		Use: "check", Short: "Validate the settings", Args: exactly(),
		Example: "  holdfast config check --config holdfast.yaml",
		Long: `Validate the settings, API keys and certificates as 'holdfast serve' does, with the same errors and
exit code. Use 'holdfast doctor' to also check ports, the data directory and the database.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			if err := o.check(); err != nil {
				return err
			}
			t := newTable("CONFIG", "RESULT")
			t.add(a.configFile(cmd), "valid")
			return a.print(map[string]any{"sound": true, "config": a.configFile(cmd)}, t)
		},
	})
}

func (a *app) doctorCommand() *cobra.Command {
	o := newNodeOptions()
	var opts doctor.Options
	cmd := &cobra.Command{
		Use: "doctor", Short: "Check whether this machine can run a node", Args: exactly(),
		Example: `  holdfast doctor --data-dir /var/lib/holdfast
  sudo -u holdfast holdfast doctor --config /etc/holdfast/holdfast.yaml`,
		Long: `Run the startup checks of 'holdfast serve', then check the disk, limits, clock, ports and database.
It changes nothing and can run next to a running node.

FAIL means that the node would not start, would exit, or could lose orders; the exit code is 4.
WARN means that the node would be slow or insecure, or that the check was inconclusive.`,
		RunE: func(cmd *cobra.Command, _ []string) error {
			// The report includes node.ErrConfig as a failed check.
			if err := o.check(); err != nil && !errors.Is(err, node.ErrConfig) {
				return err
			}
			if opts.DiskTime <= 0 {
				return usagef("--disk-time must be positive")
			}
			ctx, stop := signal.NotifyContext(cmd.Context(), os.Interrupt, syscall.SIGTERM)
			defer stop()
			report, err := doctor.Examine(ctx, o.Config, opts)
			if err != nil {
				return err
			}
			return a.printDoctorReport(report)
		},
	}
	cmd.Flags().BoolVar(&opts.Deep, "deep", false, "verify the log even if it is larger than 512 MiB")
	cmd.Flags().DurationVar(&opts.DiskTime, "disk-time", 3*time.Second, "time limit for measuring fsync latency")
	return o.attach(cmd)
}

func (a *app) printDoctorReport(report doctor.Report) error {
	t := newTable("RESULT", "CHECK", "MEASURED")
	for _, c := range report.Checks {
		t.add(c.Status, c.Name, c.Measured)
		if c.Fix != "" {
			t.rows = append(t.rows, []string{"", "", "fix: " + c.Fix})
		}
	}
	if err := a.print(report, t); err != nil || report.Healthy {
		return err
	}
	return exitWith(ExitCorrupt, fmt.Errorf("%d of %d checks failed", report.Failed, len(report.Checks)))
}
