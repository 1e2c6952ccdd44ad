<!-- The broker for kafka.test.ts. After a change, rename its folder in kafka-broker.ts. -->
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>metamaster</groupId>
  <artifactId>kafka-broker</artifactId>
  <version>0</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>4.1.2</version>
    </dependency>
  </dependencies>
</project>
