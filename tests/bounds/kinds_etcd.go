// Generators for etcd's API.

package main

// Reasons for leaving kinds out.
const (
	changesMembers = "an operator changes the members or the leader with it"
	changesLogins  = "an operator ends everybody's logins with it"
)

// fifthOfKeys selects about 20,000 of smallKeys.
const fifthOfKeys = `key:"/many/2" range_end:"/many/4" `

// comparesSmallKeys is a condition on all of smallKeys.
var comparesSmallKeys = heavyRequest{comparedKeys: 100_000}

func deletingOverMemory() loadTraits {
	return onceSpoiling.with(heavyRequest{deletedKeys: valuesOverMemory()})
}
func endingOverMemory() loadTraits {
	return onceSpoiling.with(heavyRequest{sessionKeys: valuesOverMemory()})
}

func etcdKeyKinds() kindTable {
	ranges := loadGenerator{
		ordinary: rpc(`key:"/small"`, smallKey).sized(times(5000)),
		large:    rpc(`key:"/large/0"`, largeKeys).sized(megabyteReads()),
		many:     rpc(fifthOfKeys, smallKeys).sized(reading(300)),
	}
	const put = `success{request_put{key:"/$own" value:"1"}}`
	watch := rpc(`create_request{key:"/$own" prev_kv:true}`).awaiting("events")
	history := func(folder string, data setupStep) rpcLoad {
		return rpc(`create_request{start_revision:1 `+below(folder)+`}`, data).awaiting("events").sized(reading(300))
	}

	return kindTable{
		"etcd/KV/Range":       ranges,
		"etcd/KV/RangeStream": ranges,
		"etcd/KV/Range,list":  {large: rpc(below("/large"), largeKeys).sized(reading(100))},
		"etcd/KV/Range,names": {records: onLargeRecords(`key:"/$own/$n" keys_only:true`)},
		"etcd/KV/Range,sort":  {many: rpc(below("/many")+`sort_order:DESCEND sort_target:MOD limit:10`, smallKeys).sized(times(50))},
		"etcd/KV/Put": {
			ordinary: rpc(`key:"/$own/$n" value:"value"`).sized(times(5000)),
			large:    rpc(`key:"/$own" prev_kv:true value:` + megabyte).sized(megabyteReads()),
			records:  onLargeRecords(`key:"/$own/$n" value:"v"`),
		},
		"etcd/KV/Put,keep-value": {large: rpc(`key:"/$own" ignore_value:true prev_kv:true`, largePut).sized(megabyteReads())},
		"etcd/KV/DeleteRange": {
			ordinary: rpc(`key:"/$own/$n"`, keyEach),
			large:    rpc(below("/$own")+`prev_kv:true`, moreThanMemory("")).sized(deletingOverMemory()),
			many:     rpc(below("/$own")+`prev_kv:true`, ownKeys(50, "")).sized(once.with(heavyRequest{deletedKeys: 50_000})),
			records:  onLargeRecords(`key:"/$own/$n"`).sized(allSpoiling(1000)),
		},
		"etcd/KV/Txn": {
			ordinary: rpc(put).sized(times(2000)),
			large:    rpc(put+repeat(3, `success{request_range{key:"/large/0"}}`), largeKeys).sized(megabyteReads()),
			many:     rpc(`compare{target:MOD result:LESS mod_revision:1099511627776 `+below("/many")+`}`+put, smallKeys).sized(times(300).with(comparesSmallKeys)),
			records:  onLargeRecords(`compare{key:"/$own/$n" target:VERSION version:1}` + put),
		},
		"etcd/KV/Txn,read-only": {large: rpc(repeat(30, `success{request_range{key:"/large/0"}}`), largeKeys).sized(reading(100))},
		"etcd/KV/Compact":       compactions(`physical:true`),
		"etcd/Watch/Watch": {
			ordinary: watch.during(smallPut).sized(times(5000)),
			large:    watch.during(largePut).sized(megabyteReads()),
			many:     history("/many", smallKeys),
		},
		"etcd/Watch/Watch,history": {large: history("/large", largeKeys)},
	}
}

// compactions removes the history that other cells read, including that of many deleted keys.
func compactions(fields string) loadGenerator {
	load := rootRPC(`revision:$token `+fields, ownKeys(20, ""), single("etcd/KV/DeleteRange", below("/$own")), keyEach.giving("revision"))
	return loadGenerator{ordinary: load.sized(allSpoiling(300))}
}

func etcdLeaseKinds() kindTable {
	revoke := forEach("etcd/Lease/LeaseRevoke", `ID:$id`)
	leaseEach := forEach("etcd/Lease/LeaseGrant", `ID:$id TTL:3600`).undoneBy(revoke)
	// A leader is a key with a lease, and is identified by the revision that has created it.
	leaderEach := forEach("etcd/KV/Put", `key:"/$own/$n/1" lease:$session`).giving("revision")
	const leaderKey = `leader{name:"/$own/$n" key:"/$own/$n/1" rev:$token lease:$session} `
	leaders := func(until string) loadGenerator {
		return loadGenerator{
			ordinary: rpc(`name:"/$own/$n"`, ownLease, leaderEach).awaiting(until),
			large:    rpc(`name:"/large"`, largeKeys).awaiting(until).sized(megabyteReads()),
			many:     rpc(`name:"/many/1"`, smallKeys).awaiting(until),
		}
	}
	claims := rpc(`name:"/$own/$n" lease:$session`, ownLease)
	queue := rpc(`name:"/$own" lease:$id`, leaseEach).sized(times(1000))

	return kindTable{
		"etcd/Lease/LeaseGrant":       {ordinary: rpc(`TTL:2`).sized(times(5000)), ending: expiryLoad{leases: 1000, keysEach: 1000}},
		"etcd/Lease/LeaseGrant,large": {ending: expiryLoad{leases: 24, keysEach: 15_000}},
		"etcd/Lease/LeaseRevoke": {
			ordinary: rpc(`ID:$id`, leaseEach),
			large:    rpc(`ID:$session`, ownLease, moreThanMemory("lease:$session")).sized(endingOverMemory()),
			many:     rpc(`ID:$session`, ownLease, ownKeys(10, "lease:$session")).sized(once),
			ending:   rpc(`ID:$id`, append([]setupStep{leaseEach}, keysOfEach(10)...)...).sized(allSpoiling(200)),
		},
		"etcd/Lease/LeaseKeepAlive": {ordinary: rpc(`ID:$session`, ownLease).awaiting("TTL").sized(times(5000))},
		"etcd/Lease/LeaseTimeToLive": {
			ordinary: rpc(`ID:$session`, ownLease),
			many:     rpc(`ID:8 keys:true`, sharedLease, leasedKeys).sized(megabyteReads()),
		},
		"etcd/Lease/LeaseLeases": {ordinary: rootRPC(``), many: rootRPC(``, manyLeases).sized(reading(1000))},

		"etcd/Lock/Lock":   {ordinary: claims, many: queue},
		"etcd/Lock/Unlock": {ordinary: rpc(`key:"/$own/$n"`, keyEach)},
		"etcd/Election/Campaign": {
			ordinary: claims,
			large:    rpc(`name:"/$own" lease:$session value:`+megabyte, ownLease),
			many:     queue,
		},
		"etcd/Election/Proclaim": {
			ordinary: rpc(leaderKey+`value:"value"`, ownLease, leaderEach),
			large:    rpc(leaderKey+`value:"zeros:1000000"`, ownLease, leaderEach).sized(times(100)),
		},
		"etcd/Election/Resign":  {ordinary: rpc(leaderKey, ownLease, leaderEach)},
		"etcd/Election/Leader":  leaders(""),
		"etcd/Election/Observe": leaders("kv"),
	}
}

// wholeState returns the generator of an operator's call without fields that reads or rewrites all data.
func wholeState(size loadTraits) loadGenerator {
	return loadGenerator{ordinary: rootRPC(``, largeKeys, smallKeys).sized(size)}
}

func etcdOperatorKinds() kindTable {
	kinds := kindTable{
		"etcd/Auth/AuthEnable":           {ordinary: rootRPC(``)},
		"etcd/Auth/AuthStatus":           {ordinary: rootRPC(``)},
		"etcd/Auth/Authenticate":         {ordinary: rpc(credentialsOf(carelessUser))},
		"etcd/Auth/UserAdd":              {ordinary: rootRPC(`name:"u$id" password:"first"`).undoneBy(removeUsers)},
		"etcd/Auth/UserGet":              {ordinary: rootRPC(`name:"app"`)},
		"etcd/Auth/UserList":             {ordinary: rootRPC(``), many: rootRPC(``, manyUsers).sized(megabyteReads())},
		"etcd/Auth/UserDelete":           {ordinary: rootRPC(`name:"u$id"`, userEach)},
		"etcd/Auth/UserChangePassword":   {ordinary: rootRPC(`name:"$own" password:"p$n"`, ownUser)},
		"etcd/Auth/UserGrantRole":        {ordinary: rootRPC(grantEach.text, userEach)},
		"etcd/Auth/UserRevokeRole":       {ordinary: rootRPC(`name:"u$id" role:"all"`, userEach, grantEach)},
		"etcd/Auth/RoleAdd":              {ordinary: rootRPC(roleEach.text).undoneBy(removeRoles)},
		"etcd/Auth/RoleList":             {ordinary: rootRPC(``, roleEach)},
		"etcd/Auth/RoleDelete":           {ordinary: rootRPC(removeRoles.text, roleEach)},
		"etcd/Auth/RoleRevokePermission": {ordinary: rootRPC(`role:"r$id" key:"k"`, roleEach, permitEach)},
		"etcd/Auth/RoleGrantPermission":  {ordinary: rootRPC(`name:"$own" perm{key:"k$n"}`, ownRole)},
		"etcd/Auth/RoleGet": {
			ordinary: rootRPC(`role:"all"`),
			large:    rootRPC(`role:"large"`, largeRole, manyPermissions).sized(megabyteReads()),
		},

		"etcd/Cluster/MemberList":     {ordinary: rpc(`linearizable:true`)},
		"etcd/Maintenance/Alarm":      {ordinary: rootRPC(`action:GET`)},
		"etcd/Maintenance/Status":     {ordinary: rootRPC(``)},
		"etcd/Maintenance/Defragment": wholeState(times(20)),
		"etcd/Maintenance/Hash":       wholeState(times(50)),
		"etcd/Maintenance/HashKV":     wholeState(times(50)),
		"etcd/Maintenance/Snapshot":   wholeState(reading(8)),
	}
	kinds.leaveOut("etcd/Cluster/", "MemberAdd MemberRemove MemberUpdate MemberPromote", changesMembers)
	kinds.leaveOut("etcd/Maintenance/", "MoveLeader", changesMembers)
	kinds.leaveOut("etcd/Maintenance/", "Downgrade", "an operator changes the cluster's release with it")
	kinds.leaveOut("etcd/Auth/", "AuthDisable", changesLogins)
	return kinds
}
