package clusterkit

import (
	"github.com/skshohagmiah/clusterkit/internal/auth/access"
	"github.com/skshohagmiah/clusterkit/internal/config"
	"github.com/skshohagmiah/clusterkit/topology"
)

// Internal packages cannot import this package, so they have their own Options type.
// TestOptions_ConversionKeepsEveryField checks that these functions copy all fields.

// internalOptions converts options for package config.
func internalOptions(o Options) config.Options {
	converted := config.Options{
		NodeID:          o.NodeID,
		HTTPAddr:        o.HTTPAddr,
		NodeName:        o.NodeName,
		RaftAddr:        o.RaftAddr,
		GossipAddr:      o.GossipAddr,
		HTTPBindAddr:    o.HTTPBindAddr,
		RaftBindAddr:    o.RaftBindAddr,
		GossipBindAddr:  o.GossipBindAddr,
		JoinAddr:        o.JoinAddr,
		Bootstrap:       o.Bootstrap,
		InitialMembers:  o.InitialMembers,
		BootstrapExpect: o.BootstrapExpect,
		DataDir:         o.DataDir,
		Services:        o.Services,
		ForwardServices: o.ForwardServices,
		Zone:            o.Zone,
		Weight:          o.Weight,
		Hash:            o.Hash,
		Config:          (*topology.Config)(o.Config),
		Volatile:        o.Volatile,
		HealAfter:       o.HealAfter,
		MaxVoters:       o.MaxVoters,
		Withdraw:        o.Withdraw,
		MinLease:        o.MinLease,
		Profile:         config.Profile(o.Profile),
		CrashLinksOff:   o.CrashLinksOff,
		GossipKeys:      o.GossipKeys,
		AllowedCIDRs:    o.AllowedCIDRs,
		Insecure:        o.Insecure,
		OnQuorumLoss:    config.QuorumLoss(o.OnQuorumLoss),
		AuthToken:       o.AuthToken,
		Authorize:       o.Authorize,
		HTTPNames:       o.HTTPNames,
		AuthReads:       o.AuthReads,
		Profiling:       o.Profiling,
		Logger:          o.Logger,
		Registerer:      o.Registerer,
		TracerProvider:  o.TracerProvider,
		Network:         o.Network,
		Clock:           o.Clock,
	}
	converted.Roles = convertEach(o.Roles, internalRole)
	converted.ClientLimits = access.Limits(o.ClientLimits)
	converted.TotalClientLimits = access.Limits(o.TotalClientLimits)
	if t := o.TLS; t != nil {
		converted.TLS = &config.TLS{
			CA: t.CA, Cert: t.Cert, Key: t.Key, Domain: t.Domain, HTTP: config.HTTPSecurity(t.HTTP),
		}
	}
	return converted
}

// publicOptions is the inverse of internalOptions.
func publicOptions(o config.Options) Options {
	converted := Options{
		NodeID:          o.NodeID,
		HTTPAddr:        o.HTTPAddr,
		NodeName:        o.NodeName,
		RaftAddr:        o.RaftAddr,
		GossipAddr:      o.GossipAddr,
		HTTPBindAddr:    o.HTTPBindAddr,
		RaftBindAddr:    o.RaftBindAddr,
		GossipBindAddr:  o.GossipBindAddr,
		JoinAddr:        o.JoinAddr,
		Bootstrap:       o.Bootstrap,
		InitialMembers:  o.InitialMembers,
		BootstrapExpect: o.BootstrapExpect,
		DataDir:         o.DataDir,
		Services:        o.Services,
		ForwardServices: o.ForwardServices,
		Zone:            o.Zone,
		Weight:          o.Weight,
		Hash:            o.Hash,
		Config:          (*Config)(o.Config),
		Volatile:        o.Volatile,
		HealAfter:       o.HealAfter,
		MaxVoters:       o.MaxVoters,
		Withdraw:        o.Withdraw,
		MinLease:        o.MinLease,
		Profile:         Profile(o.Profile),
		CrashLinksOff:   o.CrashLinksOff,
		GossipKeys:      o.GossipKeys,
		AllowedCIDRs:    o.AllowedCIDRs,
		Insecure:        o.Insecure,
		OnQuorumLoss:    QuorumLoss(o.OnQuorumLoss),
		AuthToken:       o.AuthToken,
		Authorize:       o.Authorize,
		HTTPNames:       o.HTTPNames,
		AuthReads:       o.AuthReads,
		Profiling:       o.Profiling,
		Logger:          o.Logger,
		Registerer:      o.Registerer,
		TracerProvider:  o.TracerProvider,
		Network:         o.Network,
		Clock:           o.Clock,
	}
	converted.Roles = convertEach(o.Roles, publicRole)
	converted.ClientLimits = ClientLimits(o.ClientLimits)
	converted.TotalClientLimits = ClientLimits(o.TotalClientLimits)
	if t := o.TLS; t != nil {
		converted.TLS = &TLS{
			CA: t.CA, Cert: t.Cert, Key: t.Key, Domain: t.Domain, HTTP: HTTPSecurity(t.HTTP),
		}
	}
	return converted
}

func internalRole(r ClientRole) access.Role {
	return access.Role{
		Name: r.Name, Tokens: r.Tokens, Operate: r.Operate, Streams: r.Streams, Limits: access.Limits(r.Limits),
		Grants: convertEach(r.Grants, func(g Grant) access.Grant { return access.Grant(g) }),
	}
}

func publicRole(r access.Role) ClientRole {
	return ClientRole{
		Name: r.Name, Tokens: r.Tokens, Operate: r.Operate, Streams: r.Streams, Limits: ClientLimits(r.Limits),
		Grants: convertEach(r.Grants, func(g access.Grant) Grant { return Grant(g) }),
	}
}

func convertEach[From, To any](items []From, convert func(From) To) (converted []To) {
	for _, item := range items {
		converted = append(converted, convert(item))
	}
	return converted
}
