// A framework on the v0 drivers of mesos-go. Its task finishes when the executor has registered
// again after a restart of the agent. With the argument MASTER it is the scheduler, and without
// arguments the executor.
package main

import (
	"flag"
	"fmt"
	"log"
	"net"
	"os"

	"github.com/gogo/protobuf/proto"
	"github.com/mesos/mesos-go/api/v0/executor"
	mesos "github.com/mesos/mesos-go/api/v0/mesosproto"
	util "github.com/mesos/mesos-go/api/v0/mesosutil"
	"github.com/mesos/mesos-go/api/v0/scheduler"
)

// The embedded interfaces are nil, so an unexpected callback panics.
type launcher struct {
	scheduler.Scheduler
	launched bool
}

type runner struct {
	executor.Executor
	task *mesos.TaskID
}

func (*launcher) Registered(scheduler.SchedulerDriver, *mesos.FrameworkID, *mesos.MasterInfo) {}
func (*launcher) OfferRescinded(scheduler.SchedulerDriver, *mesos.OfferID)                    {}
func (*launcher) Error(_ scheduler.SchedulerDriver, message string)                           { log.Fatal(message) }

func (l *launcher) ResourceOffers(driver scheduler.SchedulerDriver, offers []*mesos.Offer) {
	if l.launched {
		return
	}
	l.launched = true
	resources := []*mesos.Resource{util.NewScalarResource("cpus", 0.1), util.NewScalarResource("mem", 32)}
	task := util.NewTaskInfo("t", util.NewTaskID("t"), offers[0].SlaveId, resources)
	task.Executor = util.NewExecutorInfo(util.NewExecutorID("e"), util.NewCommandInfo(os.Args[0]))
	must(driver.LaunchTasks([]*mesos.OfferID{offers[0].Id}, []*mesos.TaskInfo{task}, &mesos.Filters{}))
}

func (*launcher) StatusUpdate(driver scheduler.SchedulerDriver, status *mesos.TaskStatus) {
	fmt.Println(status.GetState(), status.GetMessage())
	if status.GetState() != mesos.TaskState_TASK_RUNNING {
		os.Exit(0)
	}
}

func (*runner) Registered(executor.ExecutorDriver, *mesos.ExecutorInfo, *mesos.FrameworkInfo, *mesos.SlaveInfo) {
}
func (*runner) Disconnected(executor.ExecutorDriver) {}
func (*runner) Shutdown(executor.ExecutorDriver)     {}

func (r *runner) LaunchTask(driver executor.ExecutorDriver, task *mesos.TaskInfo) {
	r.task = task.TaskId
	must(driver.SendStatusUpdate(util.NewTaskStatus(r.task, mesos.TaskState_TASK_RUNNING)))
}

func (r *runner) Reregistered(driver executor.ExecutorDriver, _ *mesos.SlaveInfo) {
	must(driver.SendStatusUpdate(util.NewTaskStatus(r.task, mesos.TaskState_TASK_FINISHED)))
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func main() {
	must(0, flag.Set("logtostderr", "true"))
	flag.Parse()
	loopback := net.ParseIP("127.0.0.1")
	if flag.NArg() == 0 {
		config := executor.DriverConfig{Executor: &runner{}, BindingAddress: loopback}
		must(must(executor.NewMesosExecutorDriver(config)).Run())
		return
	}
	info := &mesos.FrameworkInfo{User: proto.String(""), Name: proto.String("go"), Checkpoint: proto.Bool(true)}
	config := scheduler.DriverConfig{Scheduler: &launcher{}, Framework: info, Master: flag.Arg(0), BindingAddress: loopback}
	must(must(scheduler.NewMesosSchedulerDriver(config)).Run())
}
