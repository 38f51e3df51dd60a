package topology

import public "github.com/skshohagmiah/clusterkit/topology"

// The names in this file mean the same to applications and to the library. The public package defines and documents
// them. They are repeated here so that the code of the library needs only one import.

// The types that the two packages share.
//
//nolint:revive // the public package documents each of them
type (
	BalanceBy          = public.BalanceBy
	DataProblem        = public.DataProblem
	DataProblemKind    = public.DataProblemKind
	Datum              = public.Datum
	ImpairedNode       = public.ImpairedNode
	Impairment         = public.Impairment
	Load               = public.Load
	MoveReason         = public.MoveReason
	MoveStage          = public.MoveStage
	NodeIntent         = public.NodeIntent
	NodeState          = public.NodeState
	NotPrimaryError    = public.NotPrimaryError
	OfflineGroup       = public.OfflineGroup
	PartitionState     = public.PartitionState
	PauseReason        = public.PauseReason
	ReplicaState       = public.ReplicaState
	Pin                = public.Pin
	Role               = public.Role
	ServiceProblem     = public.ServiceProblem
	ServiceProblemKind = public.ServiceProblemKind
	Settings           = public.Settings
	Storage            = public.Storage
	UnreachableNode    = public.UnreachableNode
	Workload           = public.Workload
	WorkloadKind       = public.WorkloadKind
)

// The values and limits of those types.
const (
	NodeActive  = public.NodeActive
	NodeDown    = public.NodeDown
	NodeUnknown = public.NodeUnknown

	IntentNone   = public.IntentNone
	IntentCordon = public.IntentCordon
	IntentDrain  = public.IntentDrain
	IntentLeave  = public.IntentLeave

	ImpairmentNone      = public.ImpairmentNone
	ImpairmentDiskFull  = public.ImpairmentDiskFull
	ImpairmentDiskSlow  = public.ImpairmentDiskSlow
	ImpairmentDiskStuck = public.ImpairmentDiskStuck

	StorageNone     = public.StorageNone
	StorageVolatile = public.StorageVolatile
	StorageDurable  = public.StorageDurable

	ReplicaLearner = public.ReplicaLearner
	ReplicaInSync  = public.ReplicaInSync
	ReplicaLeaving = public.ReplicaLeaving
	ReplicaError   = public.ReplicaError
	ReplicaLagging = public.ReplicaLagging

	PinNone    = public.PinNone
	PinReplica = public.PinReplica
	PinPrimary = public.PinPrimary

	RoleNone    = public.RoleNone
	RoleLearner = public.RoleLearner
	RoleReplica = public.RoleReplica
	RolePrimary = public.RolePrimary
	RoleRevoked = public.RoleRevoked
	RoleError   = public.RoleError
	RoleLeaving = public.RoleLeaving

	StateUnplaced = public.StateUnplaced
	StateOffline  = public.StateOffline
	StateMoving   = public.StateMoving
	StateDegraded = public.StateDegraded
	StateHealthy  = public.StateHealthy
	StateUnknown  = public.StateUnknown

	StagePrepare = public.StagePrepare
	StageRelease = public.StageRelease
	StageRevoke  = public.StageRevoke
	StageDrained = public.StageDrained
	StageSettle  = public.StageSettle

	ReasonHeal    = public.ReasonHeal
	ReasonBalance = public.ReasonBalance
	ReasonLoad    = public.ReasonLoad
	ReasonDrain   = public.ReasonDrain
	ReasonStop    = public.ReasonStop
	ReasonWork    = public.ReasonWork
	ReasonDisk    = public.ReasonDisk
	ReasonManual  = public.ReasonManual
	ReasonPin     = public.ReasonPin
	ReasonSplit   = public.ReasonSplit

	ReasonSingleton = public.ReasonSingleton

	BalanceByLoad  = public.BalanceByLoad
	BalanceByCount = public.BalanceByCount

	PauseOperator    = public.PauseOperator
	PauseMassFailure = public.PauseMassFailure

	ProblemNoIntactReplica   = public.ProblemNoIntactReplica
	ProblemMismatch          = public.ProblemMismatch
	ProblemDamaged           = public.ProblemDamaged
	ProblemRebuilding        = public.ProblemRebuilding
	ProblemFallingBehind     = public.ProblemFallingBehind
	ProblemNoRoom            = public.ProblemNoRoom
	ProblemLowSpace          = public.ProblemLowSpace
	ProblemUnfinishedRestore = public.ProblemUnfinishedRestore

	ServiceUndeclared         = public.ServiceUndeclared
	ServiceJobFailing         = public.ServiceJobFailing
	ServiceJobSuspended       = public.ServiceJobSuspended
	ServiceJobWaiting         = public.ServiceJobWaiting
	ServiceDisconnected       = public.ServiceDisconnected
	ServiceForwardsFailing    = public.ServiceForwardsFailing
	ServiceMachineStopped     = public.ServiceMachineStopped
	ServiceMachineCopyFailing = public.ServiceMachineCopyFailing
	ServiceMachineUndeclared  = public.ServiceMachineUndeclared

	WorkloadRoute     = public.WorkloadRoute
	WorkloadJob       = public.WorkloadJob
	WorkloadSingleton = public.WorkloadSingleton

	ResetToDefault       = public.ResetToDefault
	MaxPartitions        = public.MaxPartitions
	MaxReplicationFactor = public.MaxReplicationFactor
)

// The errors that every layer returns.
var (
	ErrInvalid             = public.ErrInvalid
	ErrNotFound            = public.ErrNotFound
	ErrIncompatibleVersion = public.ErrIncompatibleVersion
	ErrConflict            = public.ErrConflict
	ErrNotPrimary          = public.ErrNotPrimary
	ErrUnavailable         = public.ErrUnavailable
	ErrUnknown             = public.ErrUnknown
)

// Config is the public type with the methods that the library needs. Topology.Config always has Buckets 0, because
// Topology.Buckets holds the value.
type Config public.Config

// PartitionID returns the ID of the partition with the given index, such as "partition-3".
func PartitionID(index int) string { return public.PartitionID(index) }
