package cli

import (
	"cmp"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"
	"github.com/spf13/cobra/doc"
	"github.com/spf13/pflag"

	"holdfast/api/access"
	"holdfast/bench"
	"holdfast/stock"
)

const helpTemplate = `Example:
{{if .Example}}{{.Example}}{{else}}  {{.CommandPath}}{{end}}

{{with (or .Long .Short)}}{{. | trimTrailingWhitespaces}}

{{end}}{{.UsageString}}`

// onlyGroups annotates a command that does nothing without a subcommand.
func onlyGroups() map[string]string { return map[string]string{"group": "true"} }

const usageTemplate = `Usage:
{{if not .Annotations.group}}  {{.UseLine}}
{{end}}{{if .HasAvailableSubCommands}}  {{.CommandPath}} COMMAND
{{end}}{{if .HasAvailableSubCommands}}
Commands:
{{range .Commands}}{{if .IsAvailableCommand}}  {{rpad .Name .NamePadding}} {{.Short}}
{{end}}{{end}}{{end}}{{if .HasAvailableLocalFlags}}
Flags:
{{.LocalFlags.FlagUsages | trimTrailingWhitespaces}}
{{end}}{{if .HasAvailableInheritedFlags}}
Inherited flags:
{{.InheritedFlags.FlagUsages | trimTrailingWhitespaces}}
{{end}}`

const helpAllFlag = "help-all"

// helpSection is a list of flags with a heading.
type helpSection struct {
	title  string
	flags  *pflag.FlagSet
	hidden bool
}

// groupedUsage is like usageTemplate, but moves the flags of each section below its heading.
func groupedUsage(cmd *cobra.Command, sections []helpSection) string {
	ungrouped := pflag.NewFlagSet(cmd.Name(), pflag.ContinueOnError)
	cmd.LocalFlags().VisitAll(func(f *pflag.Flag) {
		hasFlag := func(s helpSection) bool { return s.flags.Lookup(f.Name) != nil }
		if !slices.ContainsFunc(sections, hasFlag) {
			ungrouped.AddFlag(f)
		}
	})

	var text strings.Builder
	fmt.Fprintf(&text, "Usage:\n  %s\n\nFlags:\n%s", cmd.UseLine(), ungrouped.FlagUsages())
	for _, section := range sections {
		if !section.hidden {
			fmt.Fprintf(&text, "\n%s:\n%s", section.title, section.flags.FlagUsages())
		}
	}
	fmt.Fprintf(&text, "\nInherited flags:\n%s", cmd.InheritedFlags().FlagUsages())
	return text.String()
}

// nodeUsage prints the usage of a command that takes a node's settings.
func nodeUsage(cmd *cobra.Command) error {
	all := cmd.Flags().Changed(helpAllFlag)
	var sections []helpSection
	for _, group := range flagGroups {
		sections = append(sections, helpSection{title: group.heading(), flags: group.flags(), hidden: group.unstable && !all})
	}
	text := groupedUsage(cmd, sections)
	if all {
		text += "\n" + unstableNote + "\n"
	} else {
		text += fmt.Sprintf("\nSee '%s --%s' for limits, timeouts and other unstable tuning flags.\n", cmd.CommandPath(), helpAllFlag)
	}
	_, err := io.WriteString(cmd.OutOrStderr(), text)
	return err
}

// skuUsage prints the usage of a command that takes a SKU's settings, in the order of their table.
func skuUsage(cmd *cobra.Command) error {
	var sections []helpSection
	groups := make(map[string]*pflag.FlagSet)
	for _, setting := range stock.SKUSettings() {
		flag := cmd.Flags().Lookup(setting.Flag())
		if flag == nil { // sku update lacks the immutable settings
			continue
		}
		group := groups[setting.Group]
		if group == nil {
			group = pflag.NewFlagSet(setting.Group, pflag.ContinueOnError)
			group.SortFlags = false
			groups[setting.Group] = group
			sections = append(sections, helpSection{title: setting.Group, flags: group})
		}
		group.AddFlag(flag)
	}
	_, err := io.WriteString(cmd.OutOrStderr(), groupedUsage(cmd, sections))
	return err
}

// groupForManPage moves a node's settings from the flags of cmd into its description, as Markdown.
// Cobra itself prints all flags as one sorted list.
func groupForManPage(cmd *cobra.Command) {
	if cmd.Flags().Lookup(helpAllFlag) == nil {
		return
	}
	var text strings.Builder
	text.WriteString("\n\n# SETTINGS\n\n" + unstableNote + "\n")
	for _, group := range flagGroups {
		fmt.Fprintf(&text, "\n## %s\n", group.heading())
		group.flags().VisitAll(func(f *pflag.Flag) {
			fmt.Fprintf(&text, "\n**--%s**=%s\n\t%s\n", f.Name, cmp.Or(f.DefValue, `""`), f.Usage)
			cmd.Flags().Lookup(f.Name).Hidden = true
		})
	}
	cmd.Long += text.String()
}

// flagChoices lists the values of enumerated flags, for validation and shell completion.
var flagChoices = map[string][]string{
	"output":       {"table", "json"},
	"log-level":    {"debug", "info", "warn", "error"},
	"log-format":   {"text", "json"},
	"log-requests": {"off", "errors", "all"},
	"scenario":     bench.Scenarios,
	"mode":         {"hold", "on_order", "on_payment"},
	"allocation":   {"first_come", "raffle", "score"},
	"decimal":      {"comma", "point"},
	"duplicates":   {"sum", "min", "rename"},
	"role":         roleNames(),
}

func roleNames() (names []string) {
	for _, role := range access.Roles {
		names = append(names, string(role))
	}
	return names
}

func checkChoice(flag, value string) error {
	choices := flagChoices[flag]
	if choices == nil || slices.Contains(choices, value) {
		return nil
	}
	last := len(choices) - 1
	return usagef("--%s must be %s or %s, not %q", flag, strings.Join(choices[:last], ", "), choices[last], value)
}

// flagFiles maps the flags that name a file to the extensions to complete. Nil means any file.
var flagFiles = map[string][]string{
	"config": {"yaml", "yml", "json"}, "api-keys": {"yaml", "yml"}, "report": {"html"}, "baseline": {"json"},
	"tls-cert": {"pem", "crt", "cert"}, "tls-key": {"pem", "key"}, "ca": {"pem", "crt", "cert"},
	"peer-cert": {"pem", "crt", "cert"}, "peer-key": {"pem", "key"}, "peer-ca": {"pem", "crt", "cert"},
	"api-key-file": nil, "key-file": nil, "join-token-file": nil, "audit-log": nil, "storage": nil,
	"secret-file": nil, "state-file": nil, "sold-seen": nil, "returned-seen": nil, "receiver-ca": {"pem", "crt", "cert"},
	"kafka-cert": {"pem", "crt", "cert"}, "kafka-key": {"pem", "key"}, "kafka-ca": {"pem", "crt", "cert"},
	"kafka-password-file": nil, "shadow-key-file": nil, "replay": {"json"}, "program": nil,
}

// registerCompletions runs only for a completion request, because cobra keeps the functions in a
// global map.
func registerCompletions(root *cobra.Command) {
	const noFiles = cobra.ShellCompDirectiveNoFileComp
	anyFile := cobra.FixedCompletions(nil, cobra.ShellCompDirectiveDefault)
	sinks := cobra.FixedCompletions([]string{"sqlite", "none", "postgres://", "mysql://"}, noFiles|cobra.ShellCompDirectiveNoSpace)
	root.CompletionOptions.SetDefaultShellCompDirective(noFiles)
	walk(root, func(cmd *cobra.Command) {
		// An error means that cmd lacks the flag or inherits it.
		_ = cmd.RegisterFlagCompletionFunc("sink", sinks)
		for flag, choices := range flagChoices {
			_ = cmd.RegisterFlagCompletionFunc(flag, cobra.FixedCompletions(choices, noFiles))
		}
		for flag, extensions := range flagFiles {
			_ = cobra.MarkFlagFilename(cmd.LocalFlags(), flag, extensions...)
			_ = cmd.RegisterFlagCompletionFunc(flag, anyFile) // used only without extensions
		}
		for _, flag := range []string{"data-dir", "dir", "from", "out"} {
			_ = cmd.MarkFlagDirname(flag)
		}
		switch {
		case strings.HasSuffix(cmd.Use, " FILE"):
			cmd.ValidArgsFunction = anyFile
		case strings.HasSuffix(cmd.Use, " DIR"):
			cmd.ValidArgsFunction = cobra.FixedCompletions(nil, cobra.ShellCompDirectiveFilterDirs)
		}
	})
}

func (a *app) completionCommand() *cobra.Command {
	cmd := groupCommand("completion", "Print a shell completion script", "  holdfast completion bash")
	add := func(shell, file string, generate func() error) {
		cmd.AddCommand(&cobra.Command{
			Use: shell, Short: "Print the completion script for " + shell, Args: exactly(),
			Example: "  holdfast completion " + shell + " > " + file,
			RunE:    func(*cobra.Command, []string) error { return generate() },
		})
	}
	add("bash", "~/.local/share/bash-completion/completions/holdfast",
		func() error { return cmd.Root().GenBashCompletionV2(a.Out, true) })
	add("zsh", `"${fpath[1]}/_holdfast"`,
		func() error { return cmd.Root().GenZshCompletion(a.Out) })
	add("fish", "~/.config/fish/completions/holdfast.fish",
		func() error { return cmd.Root().GenFishCompletion(a.Out, true) })
	return cmd
}

func (a *app) manCommand() *cobra.Command {
	return &cobra.Command{
		Use: "man DIR", Short: "Write the man pages", Args: exactly("DIR"),
		Example: "  holdfast man /usr/local/share/man/man1",
		Long: `Write one man page per command into DIR, replacing existing pages. Set SOURCE_DATE_EPOCH for
reproducible output.`,
		RunE: func(cmd *cobra.Command, args []string) error { return a.writeManPages(cmd.Root(), args[0]) },
	}
}

func (a *app) writeManPages(root *cobra.Command, dir string) error {
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	root.DisableAutoGenTag = true
	walk(root, groupForManPage)
	if err := doc.GenManTree(root, &doc.GenManHeader{Source: "holdfast " + release, Manual: "Holdfast"}, dir); err != nil {
		return fmt.Errorf("write man pages: %w", err)
	}
	var pages []string
	t := newTable("PAGE")
	walk(root, func(cmd *cobra.Command) {
		if cmd.IsAvailableCommand() {
			page := filepath.Join(dir, strings.ReplaceAll(cmd.CommandPath(), " ", "-")+".1")
			pages = append(pages, page)
			t.add(page)
		}
	})
	return a.print(map[string]any{"pages": pages}, t)
}
