// Package e2e tests the holdfast program from outside, as real processes. It contains only tests.
//
// The test binary is also the program: TestMain puts it on PATH under the name holdfast. All
// subjects share one package, because every further test binary would link the whole server again.
// Start with main_test.go. The prefix of each other file is its subject:
//
//	script   commands for the command-line scenarios in testdata/script
//	cli      commands that need more than a script, such as doctor, import and rehearse
//	serve    one node: start, drain, kills, disk faults, TLS and logs
//	fleet    several nodes: kills, pauses, partitions, membership and two sites
//	feed     consumers of the event feed, and the webhook relay
//	queue    the waiting room
//	console  the web console in a browser
//	demo     holdfast demo
//	deploy   the systemd units and the nginx recipes
//	chart    the Helm chart
//	pages    the commands that the docs show
package e2e
