package mutants

// reloads lists the bugs that make a change of secrets or of the sampling rate need a restart.
var reloads = []mutant{
	{"reload-does-not-wait", "a half-written key file revokes the keys in its second half",
		"internal/secrets", "case s.polled != previous:",
		"case s.polled != previous && false:",
		"internal/secrets", "NotLoadedWhileItChanges"},
	{"reload-is-not-repeated", "a certificate that was not valid yet is never loaded",
		"internal/secrets", "case s.failing:",
		"case false:",
		"internal/secrets", "FailedReloadIsRepeated"},
	{"degradation-keeps-all-traces", "an overloaded node spends its time on spans",
		"cluster/meta", "ppm /= 10",
		"ppm /= 1",
		"api", "LimitsSetTheSamplingRate"},
}
