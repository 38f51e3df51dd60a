package config

import (
	"maps"
	"slices"
)

// Describe returns the options that may appear in a public bug report, by field name.
func (c *Config) Describe() map[string]any {
	options := map[string]any{
		"NodeID": c.NodeID, "NodeName": c.NodeName, "Zone": c.Zone, "Weight": c.Weight, "DataDir": c.DataDir,
		"HTTPAddr": c.HTTPAddr, "RaftAddr": c.RaftAddr, "GossipAddr": c.GossipAddr, "JoinAddr": c.JoinAddr,
		"HTTPBindAddr": c.HTTPBindAddr, "RaftBindAddr": c.RaftBindAddr, "GossipBindAddr": c.GossipBindAddr,
		"Bootstrap": c.Bootstrap, "InitialMembers": c.InitialMembers, "BootstrapExpect": c.BootstrapExpect,
		"ForwardOnly": c.ForwardOnly, "NonVoter": c.NonVoter, "Storage": c.Storage.String(),
		"StoreUsesWrite": c.StoreUsesWrite, "Config": c.Requested, "Build": c.Build,
		"Hash": c.Hash, "MaxVoters": c.MaxVoters, "BalanceBy": c.BalanceBy,
		"HealAfter": c.HealAfter.String(), "MinLease": c.MinLease.String(), "RideThrough": c.RideThrough.String(),
		"Withdraw": c.Withdraw.String(), "ShutdownTimeout": c.ShutdownTimeout.String(),
		"MinCopyTime": c.MinCopyTime.String(), "SlowStoreThreshold": c.SlowStoreThreshold.String(),
		"RoleChangeTimeout": c.RoleChangeTimeout.String(), "Profile": c.Profile,
		"CrashLinksOff": c.CrashLinksOff, "Insecure": c.Insecure, "AuthReads": c.AuthReads,
		"EncryptedNetwork": c.EncryptedNetwork,
		"AllowedCIDRs":     c.AllowedCIDRs, "HTTPNames": c.HTTPNames, "TrustedOrigins": c.TrustedOrigins,
		"ClientLimits": c.ClientLimits, "TotalClientLimits": c.TotalClientLimits, "ForwardServices": c.ForwardServices,

		// These are only summarized. The address of a service may have a password, and a grant has a part of a key.
		"Services": slices.Sorted(maps.Keys(c.Services)), "Roles": len(c.Roles), "GossipKeys": len(c.GossipKeys),
		"Secret": len(c.Secrets), "AuthToken": c.AuthToken != "", "Authorize": c.Authorize != nil, "TLS": nil,
	}
	if c.TLS != nil {
		options["TLS"] = map[string]any{"Domain": c.TLS.Domain, "HTTP": c.TLS.HTTP}
	}
	return options
}
