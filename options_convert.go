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
		HTTPBindAddr:    o.Bind.HTTPAddr,
		RaftBindAddr:    o.Bind.RaftAddr,
		GossipBindAddr:  o.Bind.GossipAddr,
		JoinAddr:        o.JoinAddr,
		Bootstrap:       o.Bootstrap,
		InitialMembers:  o.InitialMembers,
		BootstrapExpect: o.BootstrapExpect,
		DataDir:         o.DataDir,
		Services:        o.Services,
		ForwardServices: o.Security.ForwardServices,
		Zone:            o.Zone,
		Weight:          o.Weight,
		Volatile:        o.Volatile,
		Withdraw:        o.Withdraw,
		MinLease:        o.Failover.MinLease,
		Profile:         config.Profile(o.Failover.Profile),
		CrashLinksOff:   o.Failover.CrashLinksOff,
		GossipKeys:      o.Security.GossipKeys,
		AllowedCIDRs:    o.Security.AllowedCIDRs,
		Insecure:        o.Security.Insecure,
		OnQuorumLoss:    config.QuorumLoss(o.Failover.OnQuorumLoss),
		AuthToken:       o.Security.AuthToken,
		Authorize:       o.Security.Authorize,
		HTTPNames:       o.Security.HTTPNames,
		AuthReads:       o.Security.AuthReads,
		Profiling:       o.Security.Profiling,
		Logger:          o.Logger,
		Registerer:      o.Registerer,
		TracerProvider:  o.TracerProvider,
		Network:         o.Network,
		Clock:           o.Clock,
	}
	converted.Roles = convertEach(o.Security.Roles, internalRole)
	converted.ClientLimits = access.Limits(o.Security.ClientLimits)
	converted.TotalClientLimits = access.Limits(o.Security.TotalClientLimits)
	if c := o.Config; c != nil {
		converted.Config = &topology.Config{
			ClusterName: c.ClusterName, PartitionCount: c.PartitionCount, ReplicationFactor: c.ReplicationFactor,
			AllowUncleanPromotion: c.AllowUncleanPromotion, Buckets: c.Buckets,
		}
		converted.Hash = c.Hash
		converted.HealAfter = c.HealAfter
		converted.MaxVoters = c.MaxVoters
	}
	if t := o.Security.TLS; t != nil {
		converted.TLS = &config.TLS{
			CA: t.CA, Cert: t.Cert, Key: t.Key, Domain: t.Domain, HTTP: config.HTTPSecurity(t.HTTP),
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

func convertEach[From, To any](items []From, convert func(From) To) (converted []To) {
	for _, item := range items {
		converted = append(converted, convert(item))
	}
	return converted
}
