import java.util.*;
import java.util.concurrent.*;
import java.util.function.Predicate;
import org.apache.mesos.*;
import org.apache.mesos.Protos.*;
import org.apache.mesos.Protos.Offer.Operation;

/**
 * Reserves disk, creates a volume and writes to it. A second driver then takes over the framework,
 * is offered the volume and reads it. Arguments: MASTER implicit|explicit
 */
public class Volumes implements Scheduler {
  static final String ROLE = "db";
  static final Filters NO_FILTER = Filters.newBuilder().setRefuseSeconds(0).build();

  final BlockingQueue<Offer> offers = new LinkedBlockingQueue<>();
  final BlockingQueue<TaskStatus> statuses = new LinkedBlockingQueue<>();
  final CompletableFuture<FrameworkID> id = new CompletableFuture<>();
  final CompletableFuture<String> error = new CompletableFuture<>();
  final SchedulerDriver driver;
  final boolean implicit;

  Volumes(FrameworkInfo info, String master, boolean implicit) {
    this.implicit = implicit;
    driver = new MesosSchedulerDriver(this, info, master, implicit);
    driver.start();
  }

  public static void main(String[] args) throws Exception {
    boolean implicit = args[1].equals("implicit");
    FrameworkInfo.Builder info = FrameworkInfo.newBuilder()
        .setUser("").setName("volumes").setRole(ROLE).setPrincipal("db").setFailoverTimeout(600);
    Resource disk = scalar("disk", 64).setRole(ROLE)
        .setReservation(Resource.ReservationInfo.newBuilder().setPrincipal("db")).build();
    Resource volume = disk.toBuilder().setDisk(Resource.DiskInfo.newBuilder()
        .setPersistence(Resource.DiskInfo.Persistence.newBuilder().setId(args[1]).setPrincipal("db"))
        .setVolume(Volume.newBuilder().setContainerPath("data").setMode(Volume.Mode.RW))).build();

    Volumes first = new Volumes(info.build(), args[0], implicit);
    first.accept(first.offer(resource -> resource.getName().equals("disk")),
        Operation.newBuilder().setType(Operation.Type.RESERVE)
            .setReserve(Operation.Reserve.newBuilder().addResources(disk)));
    first.accept(first.offer(disk::equals),
        Operation.newBuilder().setType(Operation.Type.CREATE)
            .setCreate(Operation.Create.newBuilder().addVolumes(volume)));
    first.run("write", volume, "echo rows > data/file");

    Volumes second = new Volumes(info.setId(first.id.get()).build(), args[0], implicit);
    check(second.id.get().equals(first.id.get()), "the second driver has the same framework");
    check(first.error.get().equals("Framework failed over"), "the first driver is aborted");
    second.run("read", volume, "grep -x rows data/file");
    second.accept(second.offer(volume::equals),
        Operation.newBuilder().setType(Operation.Type.DESTROY)
            .setDestroy(Operation.Destroy.newBuilder().addVolumes(volume)));
    second.accept(second.offer(disk::equals),
        Operation.newBuilder().setType(Operation.Type.UNRESERVE)
            .setUnreserve(Operation.Unreserve.newBuilder().addResources(disk)));
    second.driver.stop();
    second.driver.join();
  }

  static Resource.Builder scalar(String name, double amount) {
    return Resource.newBuilder().setName(name).setType(Value.Type.SCALAR)
        .setScalar(Value.Scalar.newBuilder().setValue(amount));
  }

  static void check(boolean condition, String description) {
    System.out.println((condition ? "ok: " : "FAIL: ") + description);
    if (!condition) System.exit(1);
  }

  /** Declines offers until one has the wanted resource. */
  Offer offer(Predicate<Resource> wanted) throws InterruptedException {
    while (true) {
      Offer offer = offers.take();
      if (offer.getResourcesList().stream().anyMatch(wanted)) return offer;
      driver.declineOffer(offer.getId(), NO_FILTER);
    }
  }

  void accept(Offer offer, Operation.Builder operation) {
    driver.acceptOffers(List.of(offer.getId()), List.of(operation.build()), NO_FILTER);
  }

  /** Runs a task. Its last status arrives only if the earlier ones were acknowledged. */
  void run(String name, Resource volume, String command) throws InterruptedException {
    Offer offer = offer(volume::equals);
    TaskInfo.Builder task = TaskInfo.newBuilder().setName(name)
        .setTaskId(TaskID.newBuilder().setValue(name)).setSlaveId(offer.getSlaveId())
        .addResources(scalar("cpus", 0.1)).addResources(scalar("mem", 32)).addResources(volume)
        .setCommand(CommandInfo.newBuilder().setValue(command));
    accept(offer, Operation.newBuilder().setType(Operation.Type.LAUNCH)
        .setLaunch(Operation.Launch.newBuilder().addTaskInfos(task)));
    TaskStatus status;
    do {
      status = statuses.take();
      if (!implicit) driver.acknowledgeStatusUpdate(status);
    } while (!status.getTaskId().getValue().equals(name)
        || status.getState() == TaskState.TASK_STARTING
        || status.getState() == TaskState.TASK_RUNNING);
    check(status.getState() == TaskState.TASK_FINISHED, name + " on the volume: " + status.getState());
  }

  public void registered(SchedulerDriver d, FrameworkID assigned, MasterInfo m) { id.complete(assigned); }
  public void resourceOffers(SchedulerDriver d, List<Offer> received) { offers.addAll(received); }
  public void offerRescinded(SchedulerDriver d, OfferID o) { offers.removeIf(it -> it.getId().equals(o)); }
  public void statusUpdate(SchedulerDriver d, TaskStatus status) { statuses.add(status); }
  public void error(SchedulerDriver d, String message) { error.complete(message); }
  public void reregistered(SchedulerDriver d, MasterInfo m) {}
  public void disconnected(SchedulerDriver d) {}
  public void frameworkMessage(SchedulerDriver d, ExecutorID e, SlaveID s, byte[] data) {}
  public void slaveLost(SchedulerDriver d, SlaveID s) {}
  public void executorLost(SchedulerDriver d, ExecutorID e, SlaveID s, int status) {}
}
