<?xml version="1.0" encoding="UTF-8"?>
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>test.oarlock</groupId>
    <artifactId>oarlock-parent</artifactId>
    <version>0.6.0</version>
  </parent>
  <artifactId>oarlock-junit</artifactId>
  <description>A JUnit extension that starts a member of Oarlock.</description>

  <dependencies>
    <dependency>
      <groupId>test.oarlock</groupId>
      <artifactId>oarlock-client</artifactId>
      <version>${project.version}</version>
    </dependency>
    <dependency>
      <groupId>org.junit.jupiter</groupId>
      <artifactId>junit-jupiter-api</artifactId>
      <version>${junit.version}</version>
      <scope>provided</scope>
    </dependency>
  </dependencies>
</project>
