module oarlock.test/conformance/zookeeper/differential

go 1.26.0
