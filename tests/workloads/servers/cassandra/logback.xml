<configuration>
  <appender name="err" class="ch.qos.logback.core.ConsoleAppender">
    <target>System.err</target>
    <encoder><pattern>%d{HH:mm:ss} %level %logger{0}: %msg%n</pattern></encoder>
  </appender>
  <root level="${log.level:-INFO}"><appender-ref ref="err"/></root>
</configuration>
