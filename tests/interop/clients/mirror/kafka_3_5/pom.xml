<?xml version="1.0" encoding="UTF-8"?>
<!-- An Apache Kafka that fetches by topic id, and can still run a protocol without ids. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>purlin</groupId>
  <artifactId>kafka-3-5</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>3.5.2</version>
    </dependency>
  </dependencies>
</project>
