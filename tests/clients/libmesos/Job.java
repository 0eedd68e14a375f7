import java.io.File;
import java.util.List;
import org.apache.spark.SparkConf;
import org.apache.spark.api.java.JavaSparkContext;

/** A Spark job that creates DIR/started and runs until DIR/resume exists. Argument: DIR */
public class Job {
  public static void main(String[] args) {
    String dir = args[0];
    try (JavaSparkContext spark = new JavaSparkContext(new SparkConf().setAppName("job"))) {
      int sum = spark.parallelize(List.of(1, 2, 3, 4), 2).map(n -> {
        if (System.getenv("MESOS_SANDBOX") == null) throw new IllegalStateException("not on an agent");
        new File(dir, "started").createNewFile();
        while (!new File(dir, "resume").exists()) Thread.sleep(100);
        return n * n;
      }).reduce(Integer::sum);
      System.out.println("SUM " + sum);
    }
  }
}
